# One image for a whole venue, one of its processes or the sandbox (docs/venue/containers.md).
FROM python:3.14-slim-bookworm

COPY . /src
RUN python3 -m venv /opt/ordinal \
    && /opt/ordinal/bin/pip install --no-cache-dir --disable-pip-version-check --constraint /src/constraints.txt \
        '/src[postgresql]' \
    && install --mode 0644 /src/constraints.txt /opt/ordinal \
    && cp -R /src/config /config \
    && mv /config/demo.toml /config/venue.toml \
    && chmod -R u=rwX,go=rX /config \
    && rm -rf /src \
    && useradd --system --uid 10001 ordinal \
    && install --directory --owner ordinal --mode 0700 /data

ENV PATH=/opt/ordinal/bin:$PATH
# A number, because Kubernetes cannot check a name for `runAsNonRoot`.
USER 10001
# Commands find venue.toml in the working directory. The default data directory of /config/NAME.toml is /data/NAME.
WORKDIR /config
VOLUME /data
# FIX order entry, FIX drop copy, FIX market data, monitor, ledger API
EXPOSE 9001 9002 9003 9080 9070
HEALTHCHECK --interval=30s --timeout=15s --start-period=60s CMD ["ordinal", "health", "/data/venue"]
ENTRYPOINT ["ordinal"]
CMD ["run", "--bots", "--host", "0.0.0.0", "--plain-tcp", "--allow-demo-credentials"]
