// page.mjs SCRIPT URL: like count.py, with the script that pages use.
import { setTimeout as sleep } from "node:timers/promises";

const INTERVAL_MS = 200;
const COMMANDS_MAX = 10_000;
const [script, url] = process.argv.slice(2);
const { connect } = await import(script);
const tally = connect({ url }).Tally("page");

process.stdin.resume();
for (let sent = 0; sent < COMMANDS_MAX && !process.stdin.readableEnded; sent++) {
  const began = performance.now();
  const reply = await tally.ask("add", {});
  console.log(JSON.stringify([reply, (performance.now() - began) / 1000]));
  await sleep(INTERVAL_MS);
}
process.exit();
