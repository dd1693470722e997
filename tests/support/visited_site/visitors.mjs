/** Visits https://bank.example on a schedule, however slowly it answers, and appends all that it sees to a file.
 *
 * A line on stdin ends the schedule. The pages and the streams stay open. visits.py has the records.
 */
import { appendFileSync } from "node:fs";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

const [script, file, ways, ...tokens] = process.argv.slice(2);
const { connect } = await import(script);
const SITE = "https://bank.example";
const ACCOUNT = "Account/shared";
const PERIOD_MS = 125;
const RETRY_MS = 200;
const RECONNECT_MS = 500;
const WORTH_A_RETRY = [502, 503, 504];

const now = () => Date.now() / 1000;
const record = (kind, fields) => appendFileSync(file, `${JSON.stringify({ kind, at_s: now(), ...fields })}\n`);
const login = token => ({ Authorization: `Bearer ${token}` });
const describe = error => `${error} ${error.cause ?? ""}`;

globalThis.reportError = error => record("trouble", { reader: "a page", what: describe(error) });

/** Resolves to `{ answer }`, or else to `{ failure, status }`. */
async function request(path, options) {
  try {
    const response = await fetch(`${SITE}/${path}`, options);
    const text = await response.text();
    if (response.ok) return { answer: JSON.parse(text) };
    return { failure: `${response.status} ${text.slice(0, 200)}`, status: response.status };
  } catch (error) {
    return { failure: describe(error) };
  }
}

function deposit(token, reference, headers = {}) {
  const body = JSON.stringify({ reference });
  return request(`ask/${ACCOUNT}/deposit`, { method: "POST", body, headers: { ...login(token), ...headers } });
}

/** How each kind of call is made. */
const WAYS = {
  plain: ({ token }, reference) => deposit(token, reference),
  keyed: ({ token }, reference) => deposit(token, reference, { "Idempotency-Key": reference }),
  query: ({ token }) => request(`query/${ACCOUNT}/count`, { headers: login(token) }),
  // Unlike a POST, nginx repeats a PUT whose connection a stopping service has just closed.
  route: ({ token }, reference) => request(`routes/${reference}`, { method: "PUT", headers: login(token) }),
  page: ({ account }, reference) =>
    account.ask("deposit", { reference }).then(answer => ({ answer }), error => ({ failure: describe(error) })),
};

/** Only a command with a key is repeated. */
async function call(way, user, number) {
  const reference = `${way}-${number}`, sent_s = now(), failures = [];
  for (;;) {
    const { answer = null, failure, status } = await WAYS[way](user, reference);
    if (failure) failures.push(failure);
    if (way !== "keyed" || !WORTH_A_RETRY.includes(status)) {
      return record("call", { way, reference, sent_s, answer, failures });
    }
    await sleep(RETRY_MS);
  }
}

/** Resolves to the account, once the page has subscribed. */
function openPage(reader, token) {
  const account = connect({ url: `${SITE.replace("https", "wss")}/leftfold`, token }).Account("shared");
  const error = failure => record("trouble", { reader, what: describe(failure) });
  account.on("Deposited", ({ reference }) => record("event", { reader, reference }), { error });
  return new Promise(resolve => {
    const render = answer => {
      record("shown", { reader, answer });
      resolve(account);
    };
    account.live("count", {}, render, { error });
  });
}

/** Yields the fields of each message of an event stream, until its connection ends. */
async function* messagesIn(body) {
  let rest = "";
  try {
    for await (const text of body.pipeThrough(new TextDecoderStream())) {
      const blocks = (rest + text).split("\n\n");
      rest = blocks.pop();
      for (const block of blocks) {
        yield Object.fromEntries([...block.matchAll(/^(\w+): ?(.*)$/gm)].map(([, name, value]) => [name, value]));
      }
    }
  } catch {
    // To an EventSource, a broken connection is the same as one that has ended.
  }
}

/** Follows the rules of EventSource, which cannot send the login's header. That would give up after any status
 *  but 200, so such a status is a trouble. */
async function followStream(reader, token, onOpen) {
  const headers = { ...login(token), Accept: "text/event-stream" };
  for (;;) {
    const response = await fetch(`${SITE}/events/${ACCOUNT}/Deposited`, { headers });
    if (!response.ok) record("trouble", { reader, what: `status ${response.status}` });
    for await (const { id, event, data } of messagesIn(response.body)) {
      if (id) {
        headers["Last-Event-ID"] = id;
        onOpen();
      }
      if (event) record("trouble", { reader, what: event });
      else if (data) record("event", { reader, reference: JSON.parse(data).event.reference });
    }
    await sleep(RECONNECT_MS);
  }
}

async function arrive(token, number) {
  await new Promise(resolve => followStream(`stream ${number}`, token, resolve));
  return { token, account: await openPage(`page ${number}`, token) };
}

const users = await Promise.all(tokens.map(arrive));
await call("keyed", users[0], 0); // It creates the account, which the queries need.
const unanswered = new Set();
let number = 0;
const schedule = setInterval(() => {
  number += 1;
  for (const way of ways.split(",")) {
    const answered = call(way, users[number % users.length], number).then(() => unanswered.delete(answered));
    unanswered.add(answered);
  }
}, PERIOD_MS);

await once(process.stdin, "data");
clearInterval(schedule);
await Promise.all(unanswered);
record("finished");
