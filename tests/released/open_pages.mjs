/** Holds the pages of test_mixed_web.py: a user's and a guest's for each script. It answers each line of its input
 *  with a line of JSON. */
import { createInterface } from "node:readline";

const [url, ...scripts] = process.argv.slice(2);
const sockets = [];

globalThis.reportError = error => { console.error(error); process.exit(1); };
globalThis.WebSocket = class extends WebSocket {
  constructor(address) {
    super(address);
    sockets.push(this);
  }
};

/** Ends the process unless the events come once and in order. Returns a function that waits for so many. */
function follow(actor, name) {
  let count = 0, wake = () => {};
  const listener = ({ number }) => {
    if (number !== count++) reportError(`${name} ${number} came in place of ${count - 1}`);
    wake();
  };
  actor.on(name, listener, { last: 1000, gap: () => reportError(`${name} has a gap`) });
  return async wanted => {
    while (count < wanted) await new Promise(resolve => { wake = resolve; });
  };
}

const pages = [];
for (const script of scripts) {
  const { connect } = await import(script);
  for (const token of ["ann", ""]) {
    const key = `${token}:${pages.length}`;
    const app = connect({ url: url.split(","), token });
    const streams = [follow(app.Logbook(key), "Written"), ...(token ? [follow(app.Diary(key), "Noted")] : [])];
    pages.push({ key, book: app.Logbook(key), replies: [], streams });
  }
}

const actions = {
  write() {
    for (const { book, replies } of pages) replies.push(book.ask("write", { number: replies.length }));
  },
  loseReplies() {
    for (const socket of sockets.splice(0)) socket.onmessage = null;
  },
  awaitReplies: () => Promise.all(pages.flatMap(page => page.replies)),
  awaitEvents: () => Promise.all(pages.flatMap(page => page.streams.map(wait => wait(page.replies.length)))),
};
for await (const line of createInterface({ input: process.stdin })) {
  await actions[line]();
  console.log(JSON.stringify(Object.fromEntries(pages.map(page => [page.key, page.replies.length]))));
}
