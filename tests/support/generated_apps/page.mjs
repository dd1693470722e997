/** A page for web_clients.py. Each line of stdin is the body of a function, and each line of stdout its outcome.
 *
 * Results are written so that the types survive: a number always has a fraction or an exponent, unlike a BigInt.
 */

import { createInterface } from "node:readline";

const [script, url, user, deadline_s] = process.argv.slice(2);
const client = await import(script);
const connect = token => client.connect({ url, token, bigint: true });
const app = connect(user);
const AsyncFunction = (async () => {}).constructor;

/** The arguments of the first calls of a listener. `listen` takes it and the options, and returns its stop function. */
function first(count, listen) {
  const calls = [];
  let stop;
  return new Promise((resolve, error) => {
    stop = listen((...values) => calls.push(values) === count && resolve(calls.slice()), { last: 1000, error });
  }).finally(() => stop());
}

function written(value) {
  if (typeof value === "bigint") return String(value);
  if (typeof value === "number") {
    if (!Number.isFinite(value)) return `"${value}"`;
    return Object.is(value, -0) ? "-0.0" : value.toExponential();
  }
  if (value instanceof Uint8Array) return `"${Buffer.from(value).toString("hex")}"`;
  if (value instanceof Map) return `{"$Map": ${written([...value])}}`;
  if (value instanceof Set) return `{"$Set": ${written([...value])}}`;
  if (Array.isArray(value)) return `[${value.map(written)}]`;
  if (value === null || typeof value !== "object") return JSON.stringify(value ?? null);
  return `{${Object.entries(value).map(([name, item]) => `${JSON.stringify(name)}: ${written(item)}`)}}`;
}

for await (const line of createInterface({ input: process.stdin })) {
  let timer;
  const timeout = new Promise((_, reject) => {
    timer = setTimeout(() => reject(new Error("no answer in time")), 1000 * deadline_s);
  });
  try {
    const run = new AsyncFunction("app", "connect", "first", JSON.parse(line));
    console.log(`{"result": ${written(await Promise.race([run(app, connect, first), timeout]))}}`);
  } catch (error) {
    const shown = JSON.stringify([error.name, error.message]);
    console.log(`{"error": ${shown}, "rejection": ${written(error.rejection ?? null)}}`);
  }
  clearTimeout(timer);
}
process.exit(0);
