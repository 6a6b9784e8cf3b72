#!/usr/bin/env bash
# Checks the workflows, the shell scripts and the deployment files with the tools that use them:
#
#   scripts/check-deploy.sh CHECK...
#
# The checks workflows, shell and units take a second, and are part of the gate. The checks image
# and manifests are part of scripts/deep. A check whose tool is missing is reported as skipped.
set -euo pipefail
cd "$(dirname "$0")/.."

fail() { echo "$*" >&2; exit 1; }

# needs skips the calling check, which runs in a subshell, unless all these tools are installed.
needs() {
  for tool; do
    command -v "$tool" >/dev/null || { echo "skipped: the check \"$check\" needs $tool"; exit 0; }
  done
}

check_workflows() {
  needs actionlint
  actionlint .github/workflows/*.yml
}

# The scripts in testdata are skipped: they only record how the data of releases was generated.
check_shell() {
  needs shellcheck git
  git grep -lzE '^#!.*[/ ](ba)?sh$' -- ':!*.go' ':!*.md' ':!internal/testing/clustertest/released/testdata' | xargs -0 shellcheck --external-sources
}

check_units() {
  needs systemd-analyze
  [[ $(systemd-analyze --help) == *--offline* ]] || { echo "skipped: the check \"units\" needs systemd 250"; return; }
  for unit in deploy/*.service; do
    # The threshold is in tenths, and inclusive.
    report=$(systemd-analyze security --offline=true --threshold=29 "$unit") || fail "$report"$'\n'"$unit must have an exposure below 3"
    tail -n 1 <<<"$report"
  done
}

# scripts/release builds only commits, so this checks HEAD, without uncommitted changes.
check_image() {
  needs buildah
  git clone -q --shared . "$work/clone"
  cd "$work/clone"
  version=$(sed -n 's/^const Version = "\(.*\)"$/\1/p' stats.go)
  scripts/release "$version" "linux/$(go env GOARCH)"
  export BUILDAH_ISOLATION=chroot
  buildah=(buildah --root "$work/storage" --runroot "$work/run" --storage-driver vfs)
  trap '"${buildah[@]}" rm --all; "${buildah[@]}" rmi --all; rm -rf "$work"' EXIT
  "${buildah[@]}" build --pull-never -t skiff .
  container=$("${buildah[@]}" from --pull-never localhost/skiff)
  [[ $("${buildah[@]}" run "$container" skiff version) == *"$version"* ]] || fail "the image does not have version $version"
  # The image's user must be able to write to /tmp, as the demo does, and to /data.
  printf 'put k v\nexpect v get k\n' | "${buildah[@]}" run "$container" skiff demo
  "${buildah[@]}" run "$container" skiff cert ca --dir /data/certs
}

# This needs no Docker engine. TestComposeTrial in the module test runs the services' commands.
check_compose() {
  needs docker-compose
  docker-compose --file deploy/compose.yaml config --quiet
}

# start_api_server runs etcd on Unix sockets and an API server on loopback, until the check exits.
start_api_server() {
  local port=$((10300 + RANDOM % 1500)) token # below the port range of the tests
  token=$(openssl rand -hex 16)
  echo "$token,admin,admin,system:masters" >"$work/tokens"
  openssl ecparam -name prime256v1 -genkey -noout -out "$work/accounts.key"
  trap 'kill -KILL $(jobs -p) 2>/dev/null || true; wait 2>/dev/null; rm -rf "$work"' EXIT
  # etcd requires HOST:PORT even for a socket, and uses that as the file name.
  (cd "$work" && exec etcd --data-dir etcd --listen-client-urls unix://localhost:1 --advertise-client-urls unix://localhost:1 \
    --listen-peer-urls unix://localhost:2) >"$work/etcd.log" 2>&1 &
  (cd "$work" && exec kube-apiserver --etcd-servers unix://localhost:1 --cert-dir certs --token-auth-file tokens \
    --bind-address 127.0.0.1 --secure-port "$port" --advertise-address 127.0.0.1 --endpoint-reconciler-type none \
    --service-cluster-ip-range 10.96.0.0/24 --service-account-issuer skiff \
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key) >"$work/server.log" 2>&1 &
  local server=$! deadline=$((SECONDS + 180))

  export KUBECONFIG=$work/kubeconfig KUBECACHEDIR=$work/cache
  {
    kubectl config set-cluster check --server "https://127.0.0.1:$port" --certificate-authority "$work/certs/apiserver.crt"
    kubectl config set-credentials admin --token "$token"
    kubectl config set-context check --cluster check --user admin --namespace restricted
    kubectl config use-context check
  } >/dev/null
  until grep -q 'Serving securely' "$work/server.log" && kubectl get --raw /readyz >/dev/null 2>&1; do
    if ! kill -0 "$server" 2>/dev/null || [ $SECONDS -ge $deadline ]; then
      fail "the API server does not start:"$'\n'"$(tail -n 20 "$work/etcd.log" "$work/server.log")"
    fi
    sleep 1
  done
}

check_manifests() {
  needs etcd kube-apiserver kubectl openssl
  start_api_server
  kubectl create namespace restricted
  # "enforce" applies only to pods. "warn" also covers the pod templates of StatefulSets and jobs.
  kubectl label namespace restricted pod-security.kubernetes.io/{enforce,warn}=restricted
  apply=(kubectl apply --dry-run=server --validate=strict --warnings-as-errors -f)
  for manifest in deploy/kubernetes*.yaml; do
    "${apply[@]}" "$manifest"
  done
  refusal=$(grep -v runAsNonRoot deploy/kubernetes.yaml | "${apply[@]}" - 2>&1) && fail "the server admits a pod that may run as root"
  [[ $refusal == *PodSecurity* ]] || fail "$refusal"

  # Run the manual's commands that need no kubelet. They must create every secret that is mounted.
  go build -o "$work/bin/" ./cmd/skiff
  cp -r deploy "$work"
  grep -E '^(skiff secret|kubectl (create|apply)) [^&]*$' docs/kubernetes.md >"$work/commands"
  (cd "$work" && touch rclone.conf && PATH=$work/bin:$PATH sh -ex commands)
  sed -n 's/^ *secretName: //p' deploy/kubernetes*.yaml | xargs kubectl get secret
}

[ $# -gt 0 ] || { echo "usage: $0 workflows|shell|units|image|compose|manifests..." >&2; exit 2; }
for check; do
  declare -F "check_$check" >/dev/null || { echo "there is no check $check" >&2; exit 2; }
  (
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    "check_$check"
  )
done
