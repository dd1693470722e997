/** The players of benchmarks/live_queries.py.
 *
 *     node live_players.js idle QUERIES SERVER      holds live queries on rooms that never change
 *     node live_players.js active CLICKS SERVER...  clicks on each server in turn, and prints the times as JSON
 *
 * A server is PORT:SCRIPT, where SCRIPT is the leftfold.js of its release.
 */

const { setTimeout: pause } = require("node:timers/promises");
const { pathToFileURL } = require("node:url");

const [role, countText, ...servers] = process.argv.slice(2), count = Number(countText);
const QUERIES_PER_USER = 10;
const ROUND_MS = 60; // A live query reruns at most every 50 ms, and that wait is not to be measured.

async function logIn(server, token) {
  const [, port, script] = /^(\d+):(.*)$/.exec(server);
  const { connect } = await import(pathToFileURL(script).href);
  const app = connect({ url: `ws://127.0.0.1:${port}/leftfold`, token });
  await new Promise(live => app.status(state => state === "live" && live(state)));
  return app;
}

async function idle() {
  const answers = [];
  for (let app, number = 0; number < count; number++) {
    if (number % QUERIES_PER_USER === 0) app = await logIn(servers[0], `user ${number}`);
    answers.push(new Promise(answered => app.Room(`quiet ${number}`).live("CountOf", {}, answered)));
  }
  await Promise.all(answers);
  console.log("ready");
}

/** A function that clicks, and returns the milliseconds to the event and to the live query's new answer. */
async function player(server) {
  const room = (await logIn(server, "player")).Room(`room ${process.pid}`);
  let clicks = 0, onEvent, onAnswer;
  room.on("Clicked", () => onEvent(), { last: 1 });
  room.live("CountOf", {}, answer => answer?.count === clicks && onAnswer());
  return () => {
    const began = performance.now(), timer = done => () => done(performance.now() - began);
    const times = [new Promise(done => { onEvent = timer(done); }), new Promise(done => { onAnswer = timer(done); })];
    room.ask("Click", { x: ++clicks });
    return Promise.all(times);
  };
}

async function active() {
  const players = await Promise.all(servers.map(player)), times = servers.map(() => []);
  for (let round = -Math.ceil(count / 10); round < count; round++) { // The first ones warm up.
    for (const [server, click] of players.entries()) {
      // The jitter keeps clicks from locking onto the web server's polling interval.
      await pause(ROUND_MS / servers.length * (1 + Math.random() / 2));
      const pair = await click();
      if (round >= 0) times[server].push(pair);
    }
  }
  process.stdout.write(JSON.stringify(times), () => process.exit());
}

({ idle, active })[role]();
