/** Holds a guest's page and one with a login. It is called as python_clients.py is. */
import { createInterface } from "node:readline";

const [script, url] = process.argv.slice(2);
const { connect } = await import(script);
const LOGIN_S = 900;

globalThis.reportError = error => console.error("ERROR", error);

async function until(condition) {
  while (!await condition()) await new Promise(done => setTimeout(done, 20));
}

/** Opens a page, and returns a function that clicks on it and waits for all that follows. */
async function open(name, token) {
  const app = connect({ url, token }), tally = app.Tally(name), heard = [];
  let shown;
  tally.presence("enter", "leave");
  tally.live("read", {}, count => { shown = count; });
  app.Bell("door").on("Rang", ({ number }) => heard.push(number), { last: 1 });
  return async number => {
    const count = await tally.ask("add");
    await until(() => shown === count && heard.length >= number);
    await until(async () => (await tally.query("visitor"))[1]);
    return [count, (await tally.query("visitor"))[0], heard];
  };
}

const pages = {
  guest: await open("guest"),
  user: await open("user", () => `eve:${Date.now() / 1000 + LOGIN_S}`),
};
for await (const line of createInterface({ input: process.stdin })) {
  const [name, number] = line.split(" ");
  pages[name](Number(number))
    .catch(String)
    .then(result => console.log("answer", name, number, JSON.stringify(result)));
}
