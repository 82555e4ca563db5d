# The image with Python and Node, for machines in these languages. See docs/operating/docker.md.
ARG DIARCHY_VERSION
FROM diarchy:${DIARCHY_VERSION} AS diarchy

FROM debian:bookworm-slim
RUN apt-get update \
 && apt-get install --yes --no-install-recommends ca-certificates libstdc++6 python3 python3-grpcio python3-protobuf \
 && rm -rf /var/lib/apt/lists/* \
 && install -d -o 65532 -g 65532 -m 700 /var/lib/diarchy
COPY --from=node:24-bookworm-slim /usr/local/bin/node /usr/bin/node
COPY --from=diarchy /usr/bin/diarchy /usr/bin/diarchy
COPY --from=diarchy /usr/share/doc/diarchy /usr/share/doc/diarchy
USER 65532:65532
ENV DIARCHY_DATA_DIR=/var/lib/diarchy
VOLUME /var/lib/diarchy
EXPOSE 7946/tcp 7946/udp 7950/tcp 7960/tcp
ENTRYPOINT ["/usr/bin/diarchy"]
CMD ["agent", "--dev"]
