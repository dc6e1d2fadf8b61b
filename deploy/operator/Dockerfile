# The operator's image. Build it from the repository root: docker build -f deploy/operator/Dockerfile -t queen-operator:0.10.0 .
FROM rust:1.95-bookworm AS build
COPY . /src
WORKDIR /src/operator
RUN cargo build --release --locked

FROM debian:bookworm-slim
COPY --from=build /src/target/operator/release/queen-operator /usr/local/bin/queen-operator
USER 10001
EXPOSE 8080
ENTRYPOINT ["queen-operator"]
CMD ["run"]
