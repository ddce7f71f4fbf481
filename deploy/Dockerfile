# syntax=docker/dockerfile:1
# docker build -f deploy/Dockerfile -t highwater .
FROM rust:1.95-slim-bookworm AS build
# The image's own toolchain, not the one that rust-toolchain.toml would install.
ENV RUSTUP_TOOLCHAIN=1.95.0
# deploy/notices needs Python.
RUN apt-get update && apt-get install -y --no-install-recommends python3
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    cargo build --release --locked -p highwater && cp target/release/highwater /highwater && mkdir /data \
    && python3 deploy/notices /src/THIRD-PARTY-NOTICES.txt

# glibc, no shell, and a user that is not root
FROM gcr.io/distroless/cc-debian12:nonroot
COPY --from=build /highwater /usr/local/bin/highwater
COPY --from=build /src/LICENSE /src/THIRD-PARTY-NOTICES.txt /usr/share/doc/highwater/
COPY --from=build --chown=nonroot:nonroot /data /data
COPY deploy/container.properties /etc/highwater/server.properties
VOLUME /data
# clients, other nodes, metrics and health
EXPOSE 9092 9192 9644
# Asks the admin port, wherever the settings have it, and so does not depend on the listeners for clients.
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["highwater", "health", "--config", "/etc/highwater/server.properties"]
ENTRYPOINT ["highwater"]
CMD ["serve", "--config", "/etc/highwater/server.properties"]
