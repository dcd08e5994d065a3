# For a machine that cannot build the Linux binary itself. deploy/release/image puts this stage in
# front of deploy/Containerfile. The image is the same as in the release workflow.
FROM docker.io/library/rust:1.95.0-bookworm AS builder
COPY . /source
WORKDIR /source
# The context has a ca-certificates.crt only if CA_BUNDLE is set.
RUN make release && mkdir /image && \
    { test -e ca-certificates.crt || cp /etc/ssl/certs/ca-certificates.crt .; } && \
    install -m 0755 target/dist/gatepass-issuer /image/ && \
    install -m 0644 LICENSE target/dist/THIRD-PARTY-NOTICES.txt ca-certificates.crt /image/ && \
    rm -rf target
