# Adds meshnode to the image of an app. The build context is the root of the repository.
ARG MESHNODE_IMAGE=localhost/meshnode:local
FROM ${MESHNODE_IMAGE} AS meshnode

FROM python:3.13-slim
COPY --from=meshnode /usr/bin/meshnode /usr/bin/meshnode
COPY --from=meshnode /LICENSE /THIRD_PARTY_NOTICES.txt /usr/share/doc/meshnode/
RUN install -d -o 65532 -g 65532 -m 0700 /var/lib/meshnode
COPY entity/sdk/python/meshnode /app/meshnode
COPY entity/examples/counter/counter.py /app/
USER 65532:65532
# The node is the main process, so it stops the app only after it has drained.
ENTRYPOINT ["/usr/bin/meshnode"]
# The counter is durable, so set MESHNODE_STORE, as compose.yaml does.
CMD ["run", "--", "python3", "/app/counter.py"]
