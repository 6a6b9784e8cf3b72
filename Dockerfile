# The image for deploy/kubernetes.yaml, with the binary of scripts/release. It needs BuildKit
# ("docker buildx", the default builder since Docker 23) or buildah: the legacy builder does not set
# TARGETARCH, and creates the WORKDIRs for root instead of USER.
#
#   scripts/release VERSION && docker buildx build --load -t registry.example/skiff:VERSION .
#
# The demo, with its web UI at http://127.0.0.1:9489:
#
#   docker run -it --rm -p 127.0.0.1:9489:9489 -e SKIFF_DEMO_HTTP=:9489 registry.example/skiff:VERSION demo
FROM scratch
ARG TARGETARCH
COPY dist/linux-${TARGETARCH}/skiff /usr/local/bin/skiff
COPY dist/linux-${TARGETARCH}/licenses /licenses
ENV PATH=/usr/local/bin
USER 65532:65532
WORKDIR /tmp
WORKDIR /data
ENTRYPOINT ["skiff"]
