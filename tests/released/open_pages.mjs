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

const pages = [];
for (const script of scripts) {
  const { connect } = await import(script);
  for (const token of ["ann", ""]) {
    const key = `${token}:${pages.length}`;
    pages.push({ key, book: connect({ url: url.split(","), token }).Logbook(key), replies: [] });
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
};
for await (const line of createInterface({ input: process.stdin })) {
  await actions[line]();
  console.log(JSON.stringify(Object.fromEntries(pages.map(page => [page.key, page.replies.length]))));
}
