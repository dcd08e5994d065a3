# For a machine that cannot build the Linux binary itself. deploy/release/image puts this stage in
# front of deploy/Containerfile. The image is the same as in the release workflow.
FROM docker.io/library/rust:1.95.0-bookworm AS builder
# To cross-compile, that script sets this to amd64 or arm64, and adds a platform to the line above.
ARG CROSS_ARCH=
COPY . /source
WORKDIR /source
RUN deploy/release/builder $CROSS_ARCH
