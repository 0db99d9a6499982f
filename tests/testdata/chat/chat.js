// A chat room for each name, in the memory of one process. All clients of a room reach that process
// through any node. It needs no packages.
// biome-ignore lint/suspicious/noRedundantUseStrict: this is a CommonJS script
"use strict";

const { createHash } = require("node:crypto");
const fs = require("node:fs");
const http = require("node:http");

const rooms = new Map(); // by name: the sockets in the room

const page = `<!doctype html><meta charset="utf-8"><title>Chat</title>
<body style="font: 16px sans-serif; max-width: 40em; margin: 2em auto">
<h1></h1><div id="log"></div><form><input id="text" autofocus placeholder="Say something" style="width: 100%; font: inherit"></form>
<script>
  document.querySelector('h1').textContent = decodeURIComponent(location.pathname.split('/')[2]);
  let socket;
  (function connect() {
    socket = new WebSocket(location.href.replace('http', 'ws'));
    socket.onmessage = (m) => { log.append(Object.assign(document.createElement('p'), { textContent: m.data })); };
    // The room may have moved.
    socket.onclose = () => setTimeout(connect, 100 + Math.random() * 200);
  })();
  document.forms[0].onsubmit = (e) => { e.preventDefault(); socket.send(text.value); text.value = ''; };
</script>`;

// frame returns a WebSocket frame with text (RFC 6455).
function frame(text) {
  const body = Buffer.from(text);
  const head =
    body.length < 126 ? [0x81, body.length] : [0x81, 126, body.length >> 8, body.length & 255];
  return Buffer.concat([Buffer.from(head), body]);
}

// unframe parses the first frame in data. It returns {opcode, text, rest}, or null if the frame is
// incomplete.
function unframe(data) {
  if (data.length < 6) return null;
  const long = (data[1] & 127) === 126;
  const at = long ? 8 : 6; // payload offset, after the length and the mask
  const length = long ? data.readUInt16BE(2) : data[1] & 127;
  if (data.length < at + length) return null;
  const body = Buffer.from(data.subarray(at, at + length)).map(
    (byte, i) => byte ^ data[at - 4 + (i % 4)],
  );
  return { opcode: data[0] & 15, text: body.toString(), rest: data.subarray(at + length) };
}

const server = http.createServer((request, response) => {
  if (!request.url.startsWith("/rooms/")) {
    response.writeHead(302, { Location: "/rooms/lobby" }).end();
    return;
  }
  // The first attempt of a request with ?hold=FILE creates the file, and gets no response.
  const hold = new URL(request.url, "http://chat").searchParams.get("hold");
  if (hold && !fs.existsSync(hold)) {
    fs.writeFileSync(hold, "");
    return;
  }
  response.writeHead(200, { "Content-Type": "text/html" }).end(page);
});

server.on("upgrade", (request, socket) => {
  const room = request.url.split("/")[2];
  const key = createHash("sha1").update(
    `${request.headers["sec-websocket-key"]}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`,
  );
  socket.write(
    "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n" +
      `Sec-WebSocket-Accept: ${key.digest("base64")}\r\n\r\n`,
  );
  if (!rooms.has(room)) rooms.set(room, new Set());
  const members = rooms.get(room).add(socket);
  const say = (text) => {
    for (const member of members) member.write(frame(text));
  };
  say(`${members.size} here, in process ${process.pid}`);
  let data = Buffer.alloc(0);
  socket.on("data", (more) => {
    data = Buffer.concat([data, more]);
    for (let one = unframe(data); one; one = unframe(data)) {
      data = one.rest;
      if (one.opcode === 8) socket.end();
      if (one.opcode === 1) say(one.text);
    }
  });
  socket.on("error", () => {});
  socket.on("close", () => members.delete(socket));
});

server.listen(process.env.PORT || 3000, "127.0.0.1");
