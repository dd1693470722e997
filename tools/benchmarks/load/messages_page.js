/** The page of benchmarks/message_calls.py. Each line of its input is a turn, which it answers with its CPU time in µs.
 *
 *     node messages_page.js PORT SCRIPT
 */

const { createInterface } = require("node:readline");
const { pathToFileURL } = require("node:url");

/** Send the order so many times. With `event`, also wait until it has come back as so many events. */
async function turn(till, { method, order, count, event }) {
  let left = count;
  let stop = () => {};
  const haveAllCome = new Promise((resolve) => {
    if (event) stop = till.on(event, () => --left || resolve(undefined), { last: count });
  });
  await Promise.all(Array.from({ length: count }, () => till.ask(method, { order, emits: !!event })));
  if (!event) return;
  await haveAllCome;
  stop();
}

async function main(port, script) {
  const { connect } = await import(pathToFileURL(script).href);
  const app = connect({ url: `ws://127.0.0.1:${port}/leftfold` });
  for await (const line of createInterface({ input: process.stdin })) {
    const request = JSON.parse(line);
    const before = process.cpuUsage();
    await turn(app.Till(request.key), request);
    const { user, system } = process.cpuUsage(before);
    console.log(user + system);
  }
  process.exit();
}

main(...process.argv.slice(2));
