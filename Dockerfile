# The one image of all services: a container chooses its service by its command. `docker build .` needs only a clone.
# BASE is a Debian 12 with Python 3.15. The nft 1.0.6 of a host may not be able to read the tables of a later libnftables.
ARG BASE=docker.io/library/python:3.15-slim-bookworm
# A Debian 12 or later with Go. Its settings, such as mirrors and CA certificates, do not reach the image.
ARG GO_BASE=docker.io/library/golang:1.27-bookworm
ARG VERSION=0.5.0-dev

# All downloads except Debian's packages, each checked by its hash. Docker's classic builder sets no TARGETARCH.
FROM ${GO_BASE} AS sources
RUN apt-get update -q && apt-get install -q -y --no-install-recommends python3-venv ca-certificates
ARG TARGETARCH
ARG GOPROXY
ARG PIP_INDEX_URL
ARG NPM_CONFIG_REGISTRY
ENV PIP_NO_CACHE_DIR=1 PIP_DISABLE_PIP_VERSION_CHECK=1
WORKDIR /src
COPY images/plugins images/plugins
RUN cd images/plugins \
 && CGO_ENABLED=0 GOARCH=${TARGETARCH} go build -trimpath -buildvcs=false -ldflags '-s -w' -o /plugins/ tool \
 && install -m 644 "$(go list -m -f '{{.Dir}}' github.com/containernetworking/plugins)/LICENSE" /plugins \
 && go clean -cache -modcache
COPY requirements/build.txt requirements/runtime.txt requirements/
# The wheels are for the Python and the glibc of BASE.
RUN /usr/bin/python3 -m venv /tools \
 && /tools/bin/pip install -q --require-hashes --no-deps -r requirements/build.txt \
 && machine=$(echo "${TARGETARCH:-$(uname -m)}" | sed 's/amd64/x86_64/; s/arm64/aarch64/') \
 && /tools/bin/pip download -q --require-hashes --no-deps --only-binary :all: --python-version 3.15 \
      $(seq -f "--platform=manylinux_2_%g_$machine" 36 -1 17) "--platform=manylinux2014_$machine" \
      -r requirements/runtime.txt -d /wheels/locked
COPY cli/front-end cli/front-end
COPY scripts/release scripts/release
RUN /usr/bin/python3 -m scripts.release.front_end cli/src/weave_cli/web/static
COPY . .
ARG VERSION
RUN echo "${VERSION}" >VERSION && WHEEL_PARTS=python /tools/bin/python -m hatchling build -t wheel -d /wheels/own

FROM ${BASE} AS build
RUN apt-get update -q && apt-get install -q -y --no-install-recommends gcc libc6-dev make clang libbpf-dev libssl-dev
# The C parts must fit the glibc of BASE, and its GCC knows C23 by this name.
ENV C_STANDARD=c2x
COPY services/cni-shim/exec /exec
COPY services/router/bpf /bpf
COPY services/sleeve/packets /packets
COPY services/gossip/copier /copier
RUN make -C /exec && make -C /bpf && make -C /packets && make -C /copier
COPY --from=sources /wheels/locked /wheels/locked
RUN python3 -m venv --without-pip /usr/lib/weave \
 && python3 -m venv /pip \
 && /pip/bin/pip --python /usr/lib/weave/bin/python install -q --no-index --no-compile --no-deps /wheels/locked/*.whl
COPY --from=sources /wheels/own /wheels/own
RUN python3 -m venv --without-pip /own \
 && /pip/bin/pip --python /own/bin/python install -q --no-index --no-compile --no-deps /wheels/own/*.whl \
 && sed -i '1s|^#!/own/|#!/usr/lib/weave/|' /own/bin/weave

FROM ${BASE}
# setpriv is in Debian's base. The router loads libnftables, and libbpf for its fast path. The packet loops of
# sleeve need libcrypto.
# The CA certificates are for Redis and OTLP over TLS. iptables removes the legacy rules of an old network after a migration.
RUN apt-get update -q \
 && apt-get install -q -y --no-install-recommends ca-certificates libssl3 libnftables1 libbpf1 iptables \
 && apt-get clean \
 && rm -rf /var/lib/apt/lists /var/log/* /var/cache/* /usr/share/doc /usr/share/man /usr/share/locale /usr/share/info \
      /var/lib/dpkg/*-old /usr/local/bin/pip* /usr/local/lib/python3.15/site-packages/pip*
COPY images/make-users images/make-folders images/start-router images/start-npc images/start-sleeve \
     images/cleanup /usr/libexec/weave/
# Router and npc start as users of their own, and Kubernetes grants no ambient capabilities. A setpriv that only the
# service's group may run hands them on, and forbids any further gain.
RUN chmod 0755 /usr/libexec/weave /usr/libexec/weave/* \
 && /usr/libexec/weave/make-users \
 && cp /usr/bin/setpriv /usr/libexec/weave/setpriv \
 && chown 0:56784 /usr/libexec/weave/setpriv && chmod 0750 /usr/libexec/weave/setpriv \
 && python3 -c 'import os, struct; os.setxattr("/usr/libexec/weave/setpriv", "security.capability", \
      struct.pack("<5I", 0x02000001, 1 << 12 | 1 << 21, 0, 0, 0))' \
 && cp /usr/bin/setpriv /usr/libexec/weave/setpriv-npc \
 && chown 0:56781 /usr/libexec/weave/setpriv-npc && chmod 0750 /usr/libexec/weave/setpriv-npc \
 && python3 -c 'import os, struct; os.setxattr("/usr/libexec/weave/setpriv-npc", "security.capability", \
      struct.pack("<5I", 0x02000001, 1 << 12, 0, 0, 0))'
COPY --from=sources /plugins /usr/libexec/weave/plugins
COPY --from=build /exec/build/weave-net /usr/libexec/weave/weave-net
COPY --from=build /bpf/build/flow_cache.o /usr/libexec/weave/flow_cache.o
COPY --from=build /packets/build/sleeve.so /usr/libexec/weave/sleeve.so
COPY --from=build /copier/build/copier.so /usr/libexec/weave/copier.so
COPY --from=build /usr/lib/weave /usr/lib/weave
COPY --from=build /own/lib/python3.15/site-packages /usr/lib/weave/lib/python3.15/site-packages
COPY --from=build /own/bin/weave /usr/lib/weave/bin/weave
COPY images/weave_socket_pairs.py /usr/lib/weave/lib/python3.15/site-packages/
RUN cd /usr/lib/weave/lib/python3.15/site-packages && echo weave_socket_pairs:install >weave_socket_pairs.start \
 && chmod 0644 weave_socket_pairs.*
# Read-only root file systems cannot be compiled into: the byte code is made here. It names no times of its sources,
# because a release sets the times of all files.
RUN python3 -m compileall -f -q -j 2 --invalidation-mode unchecked-hash -x '/(idlelib|pip|pydoc_data|tkinter)/' \
      "$(python3 -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')" /usr/lib/weave/lib >/dev/null || true
ARG VERSION
ENV PATH=/usr/lib/weave/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    LANG=C.UTF-8 PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1
LABEL org.opencontainers.image.title="weave-net" \
      org.opencontainers.image.description="Services of weave-net, a pod network for Kubernetes" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}"
USER 56786:56786
CMD ["weave", "--help"]
