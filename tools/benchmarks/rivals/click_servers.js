/** The room of load/click_room.py in Colyseus and in Socket.IO, for benchmarks/clicks.py.
 *
 *     node click_servers.js SYSTEM        prints its port on the loopback address
 *
 * Each uses its fastest path. Colyseus broadcasts a message, since a state change waits for the next patch.
 * Socket.IO speaks WebSocket from the start, without long polling. Neither compresses, and neither stores anything.
 */

const http = require("node:http").createServer();

const SERVERS = {
  Colyseus() {
    const { Room, Server } = require("@colyseus/core");
    const { WebSocketTransport } = require("@colyseus/ws-transport");
    // Its pings every three seconds would delay clicks; the others send next to none.
    const transport = new WebSocketTransport({ server: http, pingInterval: 0 });
    const server = new Server({ transport, greet: false });
    server.define("room", class extends Room {
      onCreate() {
        let count = 0;
        this.onMessage("click", (client, { x }) => this.broadcast("clicked", { x, count: ++count }));
      }
    }).filterBy(["room"]);
    server.listen(0, "127.0.0.1");
  },

  "Socket.IO"() {
    const io = new (require("socket.io").Server)(http, { transports: ["websocket"], pingInterval: 3_600_000 });
    const counts = {};
    io.on("connection", socket => {
      const { room } = socket.handshake.auth;
      counts[room] ??= 0;
      socket.join(room);
      socket.on("click", ({ x }) => io.to(room).emit("clicked", { x, count: ++counts[room] }));
    });
    http.listen(0, "127.0.0.1");
  },
};

http.on("listening", () => console.log(/** @type {import("node:net").AddressInfo} */ (http.address()).port));
SERVERS[process.argv[2]]();
