#!/bin/sh
# Rolling upgrade of the StatefulSet in kubernetes.yaml. Run it after any change to that file:
#
#   kubectl apply -f kubernetes.yaml && ./kubernetes-upgrade.sh [KUBECTL FLAGS, such as -n NAMESPACE]
#
# It replaces the pods that do not run the current template, one at a time. It deletes a pod only
# while every other member of the Skiff cluster is reachable and in sync, including members that
# have no pod. It also waits until "skiff peers --verdict" lists the pod as safe to stop, which a full
# disk can prevent. It ignores read replicas outside the StatefulSet. It reports what it is waiting
# for, and has no timeout. It is safe to interrupt and to rerun.
set -eu

set_format='{.spec.replicas} {.metadata.generation} {.status.observedGeneration} {.status.updateRevision}'
pod_format='{range .items[*]}{.metadata.name},{.metadata.labels.controller-revision-hash},'
pod_format=$pod_format'{.status.conditions[?(@.type=="Ready")].status},{.metadata.deletionTimestamp}{"\n"}{end}'

# Each check_ function sets reason if the script has to wait.

# check_pods sets target to the next pod to replace, or to nothing if all are up to date. It sets
# via to a pod in which commands can run.
check_pods() {
  state=$(kubectl "$@" get statefulset skiff -o "jsonpath=$set_format")
  pods=$(kubectl "$@" get pods -l app=skiff -o "jsonpath=$pod_format")
  read -r replicas generation observed revision <<END
$state
END
  if [ "$observed" != "$generation" ]; then
    reason="Kubernetes to process the new StatefulSet"
    return
  fi

  # A surplus pod still responds, but can vanish at any moment.
  surplus=$(echo "$pods" | awk -F '[-,]' -v n="$replicas" '/^skiff-[0-9]+,/ && $2 >= n + 0 { print "skiff-" $2; exit }')
  if [ -n "$surplus" ]; then
    reason="pod $surplus to terminate, because the StatefulSet has $replicas replicas"
    return
  fi

  # An outdated pod that is not ready goes first, because it blocks all the others.
  target='' broken='' unready='' i=0
  while [ "$i" -lt "$replicas" ]; do
    IFS=, read -r _ pod_revision ready deleted <<END
$(echo "$pods" | grep "^skiff-$i," || true)
END
    [ "$ready" = True ] && [ -z "$deleted" ] || unready="$unready skiff-$i"
    if [ -n "$pod_revision" ] && [ "$pod_revision" != "$revision" ] && [ -z "$deleted" ]; then
      target=skiff-$i
      [ "$ready" = True ] || broken=skiff-$i
    fi
    i=$((i + 1))
  done
  target=${broken:-$target}
  for pod in $unready; do
    [ "$pod" = "$target" ] || reason="pod $pod to be ready; see: kubectl describe pod $pod"
  done
  via=skiff-0
  [ "$target" != skiff-0 ] || [ "$replicas" = 1 ] || via=skiff-1
}

# check_members asks the cluster, and sets peers and voters. The Ready condition is not enough: it
# lags by up to three probes, and a member keeps its vote when its pod is gone.
check_members() {
  # kubectl can deliver standard error in the middle of a row, which would hide that member.
  if ! peers=$(kubectl "$@" exec "$via" -- skiff peers -o table 2>/dev/null); then
    reason="the member list from $via: $(kubectl "$@" exec "$via" -- skiff peers -o table 2>&1 | head -n 1)"
    return
  fi
  # Read replicas outside the StatefulSet do not matter for the quorum.
  members=$(echo "$peers" | awk '/^\// && $1 !~ /:$/ && ($3 ~ /^(voter|standby)$/ || $3 == "nonvoter" && $1 ~ /\/skiff-[0-9]+\.skiff\//) { print $1 }')
  voters=$(echo "$peers" | awk '/^\// && $3 == "voter" && $1 !~ /:$/ { n++ } END { print n + 0 }')
  [ "$voters" -gt 0 ] || reason="the member list from $via, which has no voter"
  for member in $members; do
    case $member in */"$target".skiff/*) continue ;; esac
    if ! error=$(kubectl "$@" exec "$via" -- skiff wait "$member" 2>&1); then
      reason="member $member to be reachable and in sync: $(echo "$error" | head -n 1)
  If it is gone for good, run: kubectl exec $via -- skiff leave $member
  If its pod was scaled away by mistake, raise replicas in the manifest, and apply it."
      return
    fi
  done
}

# check_verdict waits if writes depend on the target, as when another voter has a full disk, but is
# ready and in sync.
check_verdict() {
  # No quorum depends on a target that is down, or has no vote. Fewer than three voters always do.
  echo "$peers" | grep -Eq "^[^ ]*/$target\.skiff/[^ ]* +(leader|follower|candidate|weakened) +voter" || return 0
  [ "$voters" -ge 3 ] || return 0

  # The list decides, not the exit code. That is 5 for a read-only cluster too, and the new template
  # may be what gives it more space.
  verdict=$(kubectl "$@" exec "$via" -- skiff peers --verdict -o json 2>/dev/null) || true
  if ! echo "$verdict" | tr -d ' \n' | grep -Eq "\"safe_to_stop\":\[[^]]*/$target\.skiff/"; then
    reason="$target to be safe to stop: $(kubectl "$@" exec "$via" -- skiff peers --verdict 2>&1 |
      grep -v '^command terminated with exit code' || true)"
  fi
}

reported=''
while :; do
  reason=''
  check_pods "$@"
  [ -n "$reason" ] || [ "$replicas" = 0 ] || check_members "$@"
  [ -n "$reason" ] || [ -z "$target" ] || check_verdict "$@"
  if [ -n "$reason" ]; then
    [ "$reason" = "$reported" ] || echo "waiting for $reason" >&2
    reported=$reason
    sleep 1
    continue
  fi
  [ -n "$target" ] || break
  [ "$voters" -ge 3 ] || echo "warning: with $voters of the 3 voters that a rolling upgrade needs, the cluster may have no quorum while $target restarts" >&2
  kubectl "$@" delete pod "$target"
  reported=''
done
echo "all $replicas pods run the current template"
