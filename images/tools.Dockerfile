# The container of `make demo` and `make test`: a Debian with what TASK installs. scripts/here-or-in-container adds the sources.
ARG BASE=docker.io/library/python:3.15-slim-bookworm

FROM ${BASE} AS packages
WORKDIR /src
# The GCC of Debian 12 knows C23 by this name.
ENV C_STANDARD=c2x
COPY scripts/install-debian-packages scripts/find-python scripts/make-venv scripts/
COPY scripts/no-services scripts/no-services
RUN apt-get update -q && apt-get install -q -y --no-install-recommends ca-certificates && scripts/install-debian-packages demo

# A stage of its own keeps the address of a mirror out of the image's history.
FROM packages AS venv
ARG PIP_INDEX_URL
ENV PIP_NO_CACHE_DIR=1
COPY requirements requirements
RUN scripts/make-venv runtime build
ARG TASK
RUN if [ "$TASK" = test ]; then scripts/make-venv dev; fi

FROM packages
ARG TASK
RUN scripts/install-debian-packages "$TASK"
COPY --from=venv /src/.venv .venv
ENV LANG=C.UTF-8
