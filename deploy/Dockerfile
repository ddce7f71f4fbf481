# syntax=docker/dockerfile:1
# docker build -f deploy/Dockerfile -t highwater .
FROM rust:1.100.1-slim-bookworm AS build
# Use the image's toolchain, so that rust-toolchain.toml does not install another.
ENV RUSTUP_TOOLCHAIN=1.100.1
# deploy/notices needs Python.
RUN apt-get update && apt-get install -y --no-install-recommends python3
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    cargo build --release --locked -p highwater && cp target/release/highwater /highwater && mkdir /data \
    && python3 deploy/notices /src/THIRD-PARTY-NOTICES.txt

# This base image has glibc and a non-root user, and no shell.
FROM gcr.io/distroless/cc-debian12:nonroot
COPY --from=build /highwater /usr/local/bin/highwater
COPY --from=build /src/LICENSE /src/THIRD-PARTY-NOTICES.txt /usr/share/doc/highwater/
COPY --from=build --chown=nonroot:nonroot /data /data
COPY deploy/container.properties /etc/highwater/server.properties
VOLUME /data
# The client, peer and admin ports.
EXPOSE 9092 9192 9644
# The check queries the configured admin port, so it does not depend on the client listeners.
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["highwater", "health", "--config", "/etc/highwater/server.properties"]
ENTRYPOINT ["highwater"]
CMD ["serve", "--config", "/etc/highwater/server.properties"]
