// A gRPC service with a unary method and a bidirectional stream.
import grpc from "@grpc/grpc-js";
import loader from "@grpc/proto-loader";

const { Echo } = grpc.loadPackageDefinition(
  loader.loadSync(new URL("echo.proto", import.meta.url).pathname),
);
const server = new grpc.Server();
server.addService(Echo.service, {
  once: ({ request }, reply) =>
    request.text
      ? reply(null, request)
      : reply({ code: grpc.status.NOT_FOUND, details: "no text" }),
  chat: (stream) => stream.on("data", (text) => stream.write(text)).on("end", () => stream.end()),
});
server.bindAsync(
  `127.0.0.1:${process.env.PORT}`,
  grpc.ServerCredentials.createInsecure(),
  (err) => {
    if (err) throw err;
  },
);
