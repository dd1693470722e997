/** The page of benchmarks/failover.py: it clicks for each line of its input, and prints a line when answered.
 *
 *     node failover_page.js PORT SCRIPT
 */

const { createInterface } = require("node:readline");
const { pathToFileURL } = require("node:url");

async function play(port, script) {
  const { connect } = await import(pathToFileURL(script).href);
  const room = connect({ url: `ws://127.0.0.1:${port}/leftfold`, token: "player" }).Room("page");
  for await (const _ of createInterface({ input: process.stdin })) {
    await room.ask("Click", { x: 1 });
    console.log("answered");
  }
  process.exit();
}

play(...process.argv.slice(2));
