/** The players of benchmarks/clicks.py, each with its system's own client.
 *
 *     node click_players.js SYSTEM PORT PLAYERS CLICKS
 *
 * All join one room. The first one clicks, and the time until all the others have the event is measured. The
 * times are printed as JSON, in milliseconds. An event that is missing, repeated or out of order ends the program.
 * With no clicks it prints that all have joined, and keeps them connected.
 */

const { setTimeout: pause } = require("node:timers/promises");

const [system, ...numbers] = process.argv.slice(2);
const [port, players, clicks] = numbers.map(Number);
const address = `127.0.0.1:${port}`;
const room = `room ${process.pid}`;
const AT_ONCE = 50;
const PAUSE_MS = 6; // stays below the rate at which leftfold's web server throttles a browser

// The other systems' clients use this package, some only as a fallback, so give every client the same one.
try { globalThis.WebSocket = require("ws"); } catch { /* leftfold alone is measured. */ }

/** Each joins, calls `onEvent` with every event, and returns the function that clicks. */
const JOIN = {
  async leftfold(onEvent) {
    const { connect } = await import("../../../runtime/web/script/leftfold.js");
    const app = connect({ url: `ws://${address}/leftfold` });
    const actor = app.actor("Room")(room);
    actor.on("Clicked", onEvent, { last: 1 });
    await new Promise(live => app.status(state => state === "live" && live(state)));
    return x => actor.ask("Click", { x });
  },

  async Colyseus(onEvent) {
    const joined = await new (require("@colyseus/sdk").Client)(`http://${address}`).joinOrCreate("room", { room });
    joined.onMessage("clicked", onEvent);
    return x => joined.send("click", { x });
  },

  async "Socket.IO"(onEvent) {
    const options = { transports: ["websocket"], forceNew: true, auth: { room } };
    const socket = require("socket.io-client").io(`http://${address}`, options).on("clicked", onEvent);
    await new Promise(connected => socket.on("connect", connected));
    return x => socket.emit("click", { x });
  },
};

async function main() {
  let waiting, arrived;
  function watch() {
    let seen = 0;
    return JOIN[system](({ count }) => {
      if (count !== ++seen) {
        console.error(`Event ${count} arrived instead of ${seen}.`);
        process.exit(1);
      }
      if (--waiting === 0) arrived(performance.now());
    });
  }
  const click = await JOIN[system](() => {});
  for (let joined = 1; joined < players; joined += AT_ONCE) {
    await Promise.all(Array.from({ length: Math.min(AT_ONCE, players - joined) }, watch));
  }
  if (!clicks) return console.log("joined");
  const times = [];
  for (let x = -Math.ceil(clicks / 4); x < clicks; x++) { // The first ones warm up the JIT compilers.
    await pause(PAUSE_MS);
    waiting = players - 1;
    const began = performance.now();
    const ended = await new Promise(resolve => { arrived = resolve; click(x); });
    if (x >= 0) times.push(ended - began);
  }
  process.stdout.write(JSON.stringify(times), () => process.exit());
}

main();
