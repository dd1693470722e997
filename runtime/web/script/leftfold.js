/** The client of leftfold for browsers.
 *
 *     import { connect } from "/leftfold.js";
 *     const exchange = connect({ token });
 *     const book = exchange.OrderBook("BTC");
 *     const placed = await book.ask("Limit", { order_id: 7, side: "buy", price: 100, quantity: 5 });
 *     const stop = book.live("DepthOf", { levels: 10 }, depth => draw(depth));
 *     book.on("Traded", (trade, at) => show(trade), { last: 30 });
 *     exchange.status((state, reason) => { banner.hidden = state === "live"; });
 *
 * Each command runs exactly once, whatever happens to the network, the web server or the leader: it
 * has a number in the page's session, and is sent again with that number until it is answered. The
 * outbox (leftfold-session.js) keeps it from its call on, across a reload, and for its own user alone.
 * When a login ends, live queries drop their answers, and all subscriptions wait for the next one.
 *
 * The web server describes the messages and their types. Values are never rounded: an
 * integer that a number cannot hold is an error, unless connect({ bigint: true }) asks for BigInt.
 */

import { Leaving, Outbox, nameOf } from "./leftfold-session.js";
import {
  LeftfoldError, Reader, Writer, copyOf, decodeKey, encodeKey, guarded, hex, joined, patched, unhex, writeFields,
} from "./leftfold-values.js";

export { LeftfoldError };

const PATH = "/leftfold";
const VERSION = 1;

const TYPE = { OPEN: 2, COMMAND: 3, CLOSE: 4, QUERY: 5, PING: 8, REPLY: 17, ANSWER: 18, EVENT: 19, REFUSED: 22,
  LIVE: 64, EVENTS: 65, WILL: 66, CANCEL_WILL: 67, REJECTION: 68, PRESENT: 69, ABSENT: 70, PATCHED: 71 };

// The offsets of the fields in frames, as in actors/protocol/slot_layout.py.
const COMMAND = { session: 8, request: 24, unanswered: 32, key_length: 36, version: 38, size: 40 };
const REPLY = { request: 24, index: 32, ordinal: 40, status: 44, size: 48 };
const EVENT = { index: 8, ordinal: 16, number: 20, key_length: 26, size: 40 };
const REFUSED = { request: 24 };
const EVENTS = { number: 8, size: 16 };

const STATUS = ["", "Rejected", "ActorFailed", "Quarantined", "OutOfOrder", "SessionExpired", "UnknownMessage",
  "BadRequest", "WindowExceeded", "TooManySessions", "NoSuchActor", "AnswerForgotten", "ReplyTooLarge", "Skipped",
  "TooManyActors", "Forbidden"];

const DISK_FULL = 3;                    // a reason for a refusal
const COMMANDS_WAIT = "commands wait, because the cluster's disk is full";
const CONFIRMED = "the client said that it has this answer";  // with any other reason, the command itself has run
const OWN_STATUS = { 429: "TooManyRequests", 507: "MemoryFull" };  // the web server's own

const PAUSE_MS = [50, 2_000];           // between attempts to connect: the first and the longest
const LOGIN_PAUSE_MS = [500, 30_000];   // the same after a refused token
const ATTEMPT_MS = 5_000;
const TOKEN_MS = 10_000;                // how long a token function may take
const SILENCE_MS = { asking: 2_000, idle: 15_000 };
const SLOW_BYTES_PER_MS = 2;            // a ping waits behind what was sent before it, on a link this slow
const SLOWNESS_MAX = 16;
const RETRY_MS = 250;                   // before a temporarily refused request is resent
const KEY_BYTES_MAX = 1024;
const CALLER_BYTES_MAX = 256;           // the web server adds the caller's name to a request
const JOINED_BYTES = 256 * 1024;        // a WebSocket message ends with the command that exceeds this
const PAGE_SIZE = 50;
const END = 0xffffffff;
const ADDRESS = Symbol.for("leftfold.address"); // by which react.js compares actors
const KEYLESS = "App";                  // the actor of commands and queries without a key
const ALL_KEYS = Symbol("all keys");

// The connection

class Client {
  schema = null;
  routes = null;                // the commands and queries of the schema, by kind, actor and name
  features = [];                // of the web server
  state = "reconnecting";
  reason = "";
  watchers = new Set();
  decoded = null;               // { id, bytes }: the session's id as frames have it
  queries = new Map();
  changes = [];                 // optimistic, in order: { command, subject, change }
  subscriptions = new Map();    // to events, and live queries
  numbers = 0;                  // the last number given to a query or a subscription
  socket = null;
  ready = false;                // whether the cluster accepts requests
  tries = 0;
  behind = false;
  heard_ms = 0;
  pace = 1 - Math.random() / 4; // shortens its timers, so that pages which heard the same event do not ping together
  slowness = 1;                 // multiplies the timeout; doubles after each connection that falls silent
  caller = undefined;           // as the web server names it; undefined until it has, and with an older one
  identified = false;           // whether the caller of a new request is known
  token = undefined;            // of the last attempt to connect
  written = 0;                  // the log index of the newest reply to a command
  greeted = 0;                  // a log index from before the last welcome
  refusals = 0;                 // of tokens, since the last login; while there are any, the page is logged out
  closed = false;
  listening = new AbortController();
  syncs = [];                   // { index, resolve, reject }

  constructor(options) {
    this.options = options;
    this.urls = [options.url ?? defaultUrls()].flat();
    this.outbox = new Outbox(this, this.urls[0], TYPE);
    this.leaving = new Leaving(this, TYPE);
    if (typeof options.token !== "function") this.outbox.useToken(options.token ?? "");
    this.begin();
  }

  get session() { return this.outbox.session; }
  get cluster() { return this.session.cluster ?? ""; }

  async begin() {
    const { signal } = this.listening;
    globalThis.addEventListener?.("pagehide", () => this.outbox.setLeaving(true), { signal });
    globalThis.addEventListener?.("pageshow", () => this.outbox.setLeaving(false), { signal });
    await this.outbox.resume();
    if (this.closed) return;
    this.hasBegun = true;
    this.connect();
    this.watchdog = setInterval(() => this.checkLiveness(), SILENCE_MS.asking / 2 * this.pace);
    globalThis.addEventListener?.("online", () => {
      this.tries = 0;
      if (this.socket) this.reconnect("the network is back");
      else this.connect();
    }, { signal });
    globalThis.document?.addEventListener("visibilitychange", () => {
      // The user may have logged in on another tab.
      if (this.refusals && !this.socket && !document.hidden) this.connect();
      else this.checkLiveness();
    }, { signal });
  }

  // Connecting

  /** The token to log in with now. */
  async currentToken() {
    const { token } = this.options;
    if (typeof token !== "function") return token ?? "";
    let timer;
    const late = new Promise((_, reject) => { timer = setTimeout(reject, TOKEN_MS, new Error("no answer in time")); });
    try {
      return await Promise.race([token(), late]) ?? "";
    } finally {
      clearTimeout(timer);
    }
  }

  /** Whether only `renew` can connect it again. */
  get hasEnded() { return this.state === "lost" && !this.refusals; }

  async connect() {
    if (this.hasEnded) return;
    clearTimeout(this.retryTimer);
    const attempt = this.attempt = {};
    // Only the token that commands were issued under can show whose they are.
    this.isTokenKept = this.token !== undefined && this.outbox.needsToken;
    let token;
    try {
      token = this.isTokenKept ? this.token : await this.currentToken();
    } catch (error) {
      if (this.attempt === attempt) this.retry(`there is no token: ${error?.message ?? error}`);
      return;
    }
    if (this.attempt !== attempt || this.hasEnded) return;
    this.outbox.useToken(this.token = token);
    const socket = this.socket = new WebSocket(this.urls[this.tries % this.urls.length]);
    socket.binaryType = "arraybuffer";
    this.heard_ms = this.began_ms = Date.now();
    this.fresh = true;          // it has no subscriptions yet
    const ifCurrent = action => event => { if (this.socket === socket) action(event); };
    socket.onopen = ifCurrent(() => this.text({ type: "hello", version: VERSION, session: this.session.id, token }));
    socket.onmessage = ifCurrent(({ data }) => {
      this.heard_ms = Date.now();
      if (this.heard_ms - this.pinged_ms < SILENCE_MS.asking) this.slowness = 1;
      this.pinged_ms = 0;
      if (typeof data === "string") this.control(JSON.parse(data));
      else this.frames(new Uint8Array(data));
    });
    socket.onclose = ifCurrent(() => this.reconnect("the connection was closed"));
  }

  reconnect(reason) {
    if (!this.socket) return;
    this.disconnect();
    this.retry(reason);
  }

  disconnect() {
    const old = this.socket;
    this.socket = this.attempt = null;
    this.ready = this.behind = false;
    this.pinged_ms = 0;
    old?.close();
  }

  /** A page that is logged out stays "lost" while it tries. */
  retry(reason) {
    if (this.hasEnded) return;
    const [count, [first, longest]] = this.refusals ? [this.refusals++ - 1, LOGIN_PAUSE_MS] : [this.tries, PAUSE_MS];
    this.tries++;
    clearTimeout(this.retryTimer);
    this.retryTimer = setTimeout(() => this.connect(), Math.min(first * 1.5 ** count, longest) * (0.5 + Math.random() / 2));
    if (!this.refusals) this.setState("reconnecting", reason);
  }

  /** The page says that its login has changed. New requests wait until the web server has named the caller. */
  renew() {
    if (this.closed) return;
    this.outbox.endLogin();
    this.disconnect();
    this.token = undefined;
    this.tries = this.refusals = 0;
    this.forgetCaller();
    this.setState("reconnecting", "the login has changed");
    if (this.hasBegun) this.retry("the login has changed");
  }

  /** The login has ended, or may have: nothing that was received under it may stay on the screen. */
  forgetCaller() {
    this.identified = false;
    this.leaving.forgetCaller();
    this.changes = this.changes.filter(({ command }) => command.login === this.outbox.login);
    for (const subscription of [...this.subscriptions.values()]) subscription.reset();
  }

  /** A token function is asked again later, since its service may have answered with an error page. */
  logOut(reason) {
    if (this.isTokenKept && typeof this.options.token === "function") {
      this.token = undefined;   // It may just have expired.
      this.reconnect(reason);
      return;
    }
    const told = this.refusals ? [] : [...this.subscriptions.values()];
    this.refusals ||= 1;
    this.end(reason);
    for (const subscription of told) this.tellLoggedOut(subscription);
    if (typeof this.options.token === "function" && this.refusals) this.retry(reason);
  }

  /** It stays subscribed. Being logged out is no failure, so it is never reported as uncaught. */
  tellLoggedOut({ options: { error, reset } }) {
    if (this.refusals && error && !reset) guarded(() => error(new LeftfoldError("Disconnected", this.reason)));
  }

  /** The token expires soon. If there is no new one, the web server closes the connection then. */
  async sendNewToken() {
    const { socket } = this;
    const token = await this.currentToken().catch(() => this.token);
    if (this.socket === socket && token !== this.token) this.text({ type: "token", token: this.token = token });
  }

  /** A browser is slow to notice that the network is gone, so ping the web server. */
  checkLiveness() {
    const now = Date.now();
    const { numbered } = this.outbox, asking = numbered.size > 0 || this.queries.size > 0;
    const silence_ms = asking ? SILENCE_MS.asking : SILENCE_MS.idle * this.pace;
    if (!this.socket) return;
    if (this.socket.readyState === WebSocket.CONNECTING) {
      if (now - this.began_ms > ATTEMPT_MS) this.reconnect("no answer in time");
    } else if (this.pinged_ms) {
      const bytes = [...numbered.values(), ...this.queries.values()].reduce((sum, { body }) => sum + (body?.length ?? 0), 0);
      if (now - this.pinged_ms > SILENCE_MS.asking * this.slowness + bytes / SLOW_BYTES_PER_MS) {
        this.slowness = Math.min(2 * this.slowness, SLOWNESS_MAX);
        this.reconnect("the web server is silent");
      }
    } else if (now - this.heard_ms > silence_ms) {
      this.pinged_ms = now;
      this.send(new Uint8Array([16, 0, 0, 0, TYPE.PING, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]));
    }
  }

  setState(state, reason = "") {
    if (state === this.state && reason === this.reason) return;
    [this.state, this.reason] = [state, reason];
    for (const watcher of this.watchers) guarded(() => watcher(state, reason));
  }

  control(message) {
    switch (message.type) {
      case "welcome": this.welcome(message); break;
      case "lost":
        this.ready = false;
        this.refusals = 0;
        if (!this.identified && message.caller !== undefined) this.outbox.useCaller(message.caller);
        this.setState("reconnecting", `the web server has no connection to the cluster: ${message.why}`);
        break;
      case "behind":
        this.behind = message.behind;
        if (this.ready) this.setState(this.behind ? "behind" : "live");
        break;
      case "subscribed": {
        const subscription = this.subscriptions.get(message.number);
        if (subscription) this.subscribed(subscription, message);
        break;
      }
      case "failed":
        this.subscriptions.get(message.number)?.fail(new LeftfoldError(message.name, message.why));
        break;
      case "renew": this.sendNewToken(); break;
      case "synced":
        for (const { index, resolve } of this.syncs) if (index <= message.index) resolve();
        this.syncs = this.syncs.filter(({ index }) => index > message.index);
        break;
      case "refused":
        if (message.again === "later") this.reconnect(message.why);
        else if (message.login) this.logOut(message.why);
        else this.giveUp(message.why);
    }
  }

  welcome(message) {
    if (this.refusals) {
      this.refusals = 0;
      this.state = "reconnecting"; // Watchers hear of the state that follows.
    }
    const { outbox } = this;
    if (this.cluster && this.cluster !== message.cluster) return this.changeCluster(message.cluster);
    outbox.useCaller(message.caller);
    if (outbox.isOfAnother(message.caller)) return this.changeCaller(message.caller);
    this.caller = this.session.caller = message.caller;
    this.identified = true;
    this.session.cluster = message.cluster;
    this.window = message.window;
    this.greeted = message.index ?? 0;
    this.bytes_max = message.frame_bytes_max - COMMAND.size - CALLER_BYTES_MAX;
    this.schema = message.schema;
    this.routes = new Map(Object.entries(this.schema.messages)
      .map(([id, description]) => [`${description.kind} ${description.actor} ${description.name}`, [id, description]]));
    this.ready = true;
    this.tries = 0;
    this.features = [...message.features ?? [], ...message.presence ? ["presence"] : [], ...message.caller === undefined ? [] : ["onLeave", "synced"]];
    const starting = this.fresh ? [...this.subscriptions.values()] : [];
    if (this.fresh) this.isPageNamed = false;
    this.fresh = false;
    const queries = [...this.queries.values()];
    this.leaving.enterAgain();  // A waiting command may depend on it. From here on, a callback may change the login.
    if (this.identified) outbox.encodeWaiting();
    for (const subscription of starting) this.start(subscription);
    if (!this.ready) return;
    this.resend();
    for (const query of queries) this.sendQuery(query);
    for (const sync of [...this.syncs]) this.sendSync(sync);
    if (this.isTokenKept) this.sendNewToken();
    this.isTokenKept = false;
    this.setState(this.behind ? "behind" : "live");
  }

  /** It was restored from a backup, perhaps: it knows nothing of this session, and its events are others. */
  changeCluster(cluster) {
    this.session.cluster = cluster;
    this.written = 0;
    this.changes = this.changes.filter(({ command }) => !command.number);
    for (const sync of this.syncs) sync.index = 0;
    this.expire("the cluster was replaced", true);
    for (const subscription of [...this.subscriptions.values()]) subscription.startOver?.();
  }

  changeCaller(caller) {
    this.outbox.changeCaller(caller);
    for (const query of this.queries.values()) {
      if (query.body) this.failQuery(query, new LeftfoldError("CallerChanged", "another user has logged in"));
    }
    this.disconnect();
    this.forgetCaller();
    this.retry("another user has logged in");
  }

  /** All calls fail. */
  end(reason) {
    this.disconnect();
    clearTimeout(this.retryTimer);
    const error = new LeftfoldError("Disconnected", reason);
    for (const { reject } of [...this.queries.values(), ...this.syncs.splice(0)]) reject(error);
    this.queries.clear();
    this.outbox.disconnect(reason);
    if (this.refusals) {
      this.outbox.endLogin();
      this.forgetCaller();
    }
    this.setState("lost", reason);
  }

  /** Another token would not help. */
  giveUp(reason) {
    this.refusals = 0;
    this.end(reason);
    const error = new LeftfoldError("Disconnected", reason);
    for (const { isStarted, fail } of [...this.subscriptions.values()]) if (!isStarted) fail(error);
  }

  close() {
    if (this.closed) return;
    if (this.session.opened && this.outbox.numbered.size === 0) this.send(this.request(TYPE.CLOSE, 0, 0));
    this.closed = true;
    clearInterval(this.watchdog);
    this.listening.abort();
    this.giveUp("the page has closed the connection");
    this.outbox.close();
  }

  text(message) { this.send(JSON.stringify(message)); }
  send(bytes) { if (this.socket?.readyState === WebSocket.OPEN) this.socket.send(bytes); }

  request(type, id, number, { key = new Uint8Array(), body = key, version = 0 } = {}, unanswered = 0) {
    const frame = new Uint8Array(COMMAND.size + key.length + body.length);
    const view = new DataView(frame.buffer);
    view.setUint32(0, frame.length, true);
    view.setUint16(4, type, true);
    view.setUint16(6, id, true);
    if (this.decoded?.id !== this.session.id) this.decoded = { id: this.session.id, bytes: unhex(this.session.id) };
    frame.set(this.decoded.bytes, COMMAND.session);
    view.setUint32(COMMAND.request, number % 2 ** 32, true);
    view.setUint32(COMMAND.request + 4, number / 2 ** 32, true);
    view.setUint32(COMMAND.unanswered, unanswered, true);
    view.setUint16(COMMAND.key_length, key.length, true);
    view.setUint16(COMMAND.version, version, true);
    frame.set(key, COMMAND.size);
    frame.set(body, COMMAND.size + key.length);
    return frame;
  }

  // Requests

  requireConnection() {
    if (this.state === "lost") throw new LeftfoldError("Disconnected", this.reason);
  }

  require(feature) {
    if (!this.features.includes(feature)) throw new LeftfoldError("Unsupported", `${feature} needs a newer web server`);
  }

  encode(kind, actor, key, name, fields) {
    const entry = this.routes.get(`${kind} ${actor} ${name}`);
    if (!entry) {
      const [other, call] = kind === "command" ? ["query", "query"] : ["command", "ask"];
      const remedy = this.routes.has(`${other} ${actor} ${name}`)
        ? `it is a ${other}, so use .${call}()`
        : "give it web=True, or list it in App(web=[...])";
      throw new TypeError(`${actor} has no ${kind} ${name} for browsers: ${remedy}`);
    }
    const [id, { fields: types, version }] = entry;
    const out = new Writer();
    writeFields(out, types, fields, name, this.schema);
    const call = { id: Number(id), version, key: encodeKey(this.schema.actors[actor].key, key, actor), body: out.done() };
    // The web server would close the connection, and with it end all other calls of the page.
    const bytes = call.key.length + call.body.length;
    if (call.key.length > KEY_BYTES_MAX) {
      throw new RangeError(`the key of ${actor} has ${call.key.length} bytes: choose one of at most ${KEY_BYTES_MAX}`);
    }
    if (bytes > this.bytes_max) {
      throw new RangeError(`${name} has ${bytes} bytes with its key: send it in parts of at most ${this.bytes_max}`);
    }
    return call;
  }

  encodeCommand({ type, actor, key, name, fields = {} }) {
    if (type !== TYPE.COMMAND) this.require(type >= TYPE.PRESENT ? "presence" : "onLeave");
    return this.encode("command", actor, key, name, fields);
  }

  /** `command`: { type, actor, key, name, fields }, and the `login` that it belongs to if that is not the current one. */
  ask(command, optimistic) {
    return new Promise((resolve, reject) => {
      this.requireConnection();
      Object.assign(command, { resolve, reject });
      const changes = optimistic ? this.changesOf(command, optimistic) : [];
      this.outbox.add(command);
      this.flushSoon();
      if (changes.length) this.showChanges(command, changes);
    });
  }

  query(actor, key, name, fields = {}) {
    return new Promise((resolve, reject) => {
      this.requireConnection();
      const call = this.identified ? this.encode("query", actor, key, name, fields) : { given: copyOf([actor, key, name, fields]) };
      const query = { ...call, number: ++this.numbers, resolve, reject };
      this.queries.set(query.number, query);
      this.sendQuery(query);
    });
  }

  sendQuery(query) {
    if (!this.ready || !this.queries.has(query.number)) return;
    try {
      if (!query.body) Object.assign(query, this.encode("query", ...query.given));
      this.send(this.request(TYPE.QUERY, query.id, query.number, query));
    } catch (error) {
      this.failQuery(query, error);
    }
  }

  failQuery(query, error) {
    this.queries.delete(query.number);
    query.reject(error);
  }

  /** Resolves once the live queries reflect the log up to this index. */
  synced(index = this.written) {
    return new Promise((resolve, reject) => {
      this.requireConnection();
      this.syncs.push({ index, resolve, reject });
      if (this.ready) this.sendSync(this.syncs.at(-1));
    });
  }

  sendSync(sync) {
    try {
      this.require("synced");
      this.text({ type: "sync", index: sync.index });
    } catch (error) {
      this.syncs = this.syncs.filter(other => other !== sync);
      sync.reject(error);
    }
  }

  /** A microtask runs before the page can unload. */
  flushSoon() {
    if (this.flushing) return;
    this.flushing = true;
    Promise.resolve().then(() => { this.flushing = false; this.flush(); });
  }

  /** Send the commands that have not been sent on this connection. They are stored first, so that a page that is
   *  reloaded meanwhile knows their numbers. */
  flush() {
    const { outbox } = this;
    outbox.save();
    if (!this.ready || outbox.numbered.size === 0) return;
    if (!this.session.opened) {
      if (!this.opening) this.send(this.request(TYPE.OPEN, 0, 0));
      this.opening = true;
      return;
    }
    const { answered } = outbox;
    const frames = [];
    let bytes = 0;
    for (const command of outbox.takeSendable(this.window)) {
      if (command.type >= TYPE.PRESENT && !this.isPageNamed) {
        this.text({ type: "page", id: this.leaving.page });
        this.isPageNamed = true;
      }
      frames.push(this.request(command.type, command.id, command.number, command, command.number - answered));
      bytes += frames.at(-1).length;
      if (bytes > JOINED_BYTES) {
        this.send(joined(frames.splice(0)));
        bytes = 0;
      }
    }
    if (frames.length) this.send(joined(frames));
  }

  /** Resend all unanswered commands, in order. */
  resend() {
    for (const command of this.outbox.numbered.values()) command.isInDoubt = command.sent > 0;
    this.outbox.next = 1;
    this.opening = false;
    this.flush();
  }

  resendLater() {
    this.resendTimer ??= setTimeout(() => { this.resendTimer = null; this.resend(); }, RETRY_MS);
  }

  // Incoming frames

  frames(bytes) {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    const { socket } = this; // A callback may end the login, and the rest is then the previous user's.
    for (let at = 0; at < bytes.length && this.socket === socket; at += view.getUint32(at, true)) {
      const frame = bytes.subarray(at, at + view.getUint32(at, true));
      const type = view.getUint16(at + 4, true);
      if (type === TYPE.EVENTS) this.events(frame);
      else if (type === TYPE.REFUSED) this.refused(frame);
      else if ([TYPE.REPLY, TYPE.ANSWER, TYPE.LIVE, TYPE.PATCHED].includes(type)) {
        this.replied(type, frame, bytes.subarray(at + frame.length));
      }
    }
  }

  /** The name and the fields of a subclass of Rejected, if the frame at the start of `bytes` has them. */
  rejection(bytes) {
    const HEADER_SIZE = 8;
    if (bytes.length < HEADER_SIZE || new DataView(bytes.buffer, bytes.byteOffset).getUint16(4, true) !== TYPE.REJECTION) return null;
    const reader = new Reader(bytes.subarray(HEADER_SIZE), this.schema, this.options.bigint);
    const name = reader.value("str");
    try {
      return { name, fields: reader.record(this.schema.rejections?.[name] ?? [], name) };
    } catch (cause) {  // Such as an integer that needs BigInt. The call was still rejected.
      return { name, get fields() { throw cause; } };
    }
  }

  replied(type, frame, following) {
    const view = new DataView(frame.buffer, frame.byteOffset);
    const id = view.getUint16(6, true);
    const number = getUint64(view, REPLY.request);
    const at = [getUint64(view, REPLY.index), view.getUint32(REPLY.ordinal, true)];
    const code = view.getUint16(REPLY.status, true);
    const status = OWN_STATUS[code] ?? STATUS[code] ?? "RequestRefused";
    let body = frame.subarray(REPLY.size);
    const error = status && new LeftfoldError(status, new TextDecoder().decode(body));
    if (status === "Rejected") error.rejection = this.rejection(following);
    const { schema, outbox } = this, read = () => new Reader(body, schema, this.options.bigint).message(id);
    if (type === TYPE.LIVE || type === TYPE.PATCHED) {
      const subscription = this.subscriptions.get(number);
      if (!subscription) return;
      // In place of an ordinal, a patch has the number of the live query whose last answer it changes.
      if (type === TYPE.PATCHED) body = patched(this.subscriptions.get(at[1]).received, body);
      subscription.received = body;
      subscription.take({ error, read, index: at[0], at: this.position([at[0], END, END]) });
    } else if (type === TYPE.ANSWER) {
      const query = this.queries.get(number);
      this.queries.delete(number);
      if (query) settle(query, error, read);
    } else if (number === 0) {
      this.opened(error);
    } else if (outbox.numbered.has(number)) {
      this.answer(outbox.numbered.get(number), at, status, error, read);
    }
  }

  opened(error) {
    this.opening = false;
    if (error) this.outbox.refuse(error);
    else this.session.opened = true;
    this.flush();
  }

  answer(command, at, status, error, read) {
    const { outbox, session } = this;
    const isNewer = at[0] > session.at[0] || (at[0] === session.at[0] && at[1] > session.at[1]);
    if (status === "SessionExpired") {
      this.expire("the cluster has forgotten this session");
    } else if (status === "OutOfOrder" && command.number === outbox.answered + 1 && isNewer) {
      this.expire("the cluster has lost earlier commands of this session", true);
    } else if (status === "OutOfOrder" || status === "WindowExceeded") {
      this.resendLater();       // An earlier command has to come first.
    } else if (this.isNumberTaken(command, at[0], error)) {
      outbox.numbered.delete(command.number);
      outbox.number(Object.assign(command, { sent: 0 }));
      this.flushSoon();
    } else {
      if (isNewer) session.at = at;
      this.written = Math.max(this.written, at[0]);
      outbox.numbered.delete(command.number);
      Object.assign(command, { index: at[0], isInDoubt: false });
      settle(command, error, read);
      this.flushSoon();
    }
    if (this.reason === COMMANDS_WAIT) this.setState(this.behind ? "behind" : "live");
  }

  /** Whether the reply is to an older command: this tab is a duplicate, and the original has used the number since. */
  isNumberTaken({ sent, isResumed }, index, error) {
    const isConfirmed = error?.name === "AnswerForgotten" && error.message === CONFIRMED;
    return sent === 1 && !isResumed && (isConfirmed || (index > 0 && index <= this.greeted));
  }

  refused(frame) {
    const view = new DataView(frame.buffer, frame.byteOffset);
    const number = getUint64(view, REFUSED.request);
    const refused = view.getUint16(6, true) >> 8;
    if (refused === TYPE.QUERY) {
      const query = this.queries.get(number);
      if (query) setTimeout(() => this.sendQuery(query), RETRY_MS);
      return;
    }
    if (view.getUint8(6) === DISK_FULL && this.ready) this.setState("behind", COMMANDS_WAIT);
    const command = this.outbox.numbered.get(number);
    if (command?.sent === 1 && !command.isResumed) command.sent = 0; // It is in no log.
    this.resendLater();
  }

  /** A connection belongs to one session. */
  expire(reason, all = false) {
    this.outbox.expire(reason, all);
    this.reconnect(reason);
  }

  // Optimistic updates

  changesOf(command, optimistic) {
    const changes = [];
    optimistic((actor, query, change) => {
      const [client, name, key] = actor?.[ADDRESS] ?? [];
      if (client !== this || key === undefined || typeof change !== "function") {
        throw new TypeError('an optimistic update names an actor and a query, as in update(app.Lot("lamp"), "price", price => price + 1)');
      }
      if (this.routes && !this.routes.has(`query ${name} ${query}`)) throw new TypeError(`${name} has no query ${query} for browsers`);
      changes.push({ command, subject: nameOf(name, key, query), change });
    });
    return changes;
  }

  /** They last until the command fails, or until the live queries reflect it, which may not change their answers. */
  showChanges(command, changes) {
    const { resolve, reject } = command;
    const remove = () => {
      this.changes = this.changes.filter(change => change.command !== command);
      this.drawSoon();
    };
    command.resolve = reply => {
      this.synced(command.index).then(remove, remove);
      this.drawSoon();
      resolve(reply);
    };
    command.reject = error => {
      remove();
      reject(error);
    };
    this.changes.push(...changes);
    this.drawSoon();
  }

  /** Before the next frame, and once for many commands. */
  drawSoon() {
    if (this.drawing) return;
    this.drawing = true;
    queueMicrotask(() => {
      this.drawing = false;
      for (const subscription of this.subscriptions.values()) subscription.draw?.();
    });
  }

  // Subscriptions

  /** The first items of a query that takes a `limit`. They are one answer, so they have no gap and no duplicate; to
   *  load more, a live query with a higher limit takes over. */
  paginate(actor, key, name, fields, render, { pageSize = PAGE_SIZE, ...options } = {}) {
    const given = copyOf(fields ?? {}), access = options.access && deduplicated(options.access);
    let shown = null, loading = null, isStopped = false;
    const load = count => {
      if (!Number.isSafeInteger(count) || count <= (shown?.count ?? 0)) throw new RangeError("a page has a positive whole number of items");
      // One item more says whether there are more.
      const fields = Object.assign(copyOf(given), { limit: count + 1 });
      const live = loading = new LiveQuery(this, actor, key, name, fields, items => {
        if (items !== null && !Array.isArray(items)) return live.fail(new TypeError(`${name} must return a list to be paginated`));
        const hasMore = items?.length > count, isLoading = loading !== null;
        const loadMore = (more = pageSize) => {
          if (!hasMore || loading || isStopped || shown !== live) return;
          // As an event handler, it gets the event.
          load(count + (typeof more === "number" ? more : pageSize));
          live.redrawSoon();
        };
        render(items && items.slice(0, count), { hasMore, isLoading, loadMore });
      }, { ...options, access });
      live.count = count;
      live.former = shown;
      live.onAnswer = error => {
        if (loading !== live) return;
        loading = null;
        if (shown && error && !["NoSuchActor", "Forbidden"].includes(error.name)) {
          live.stop();          // The items so far stay, as when the longer list is too large.
          shown.redrawSoon();
          live.fail(error);
          return;
        }
        shown?.stop();
        [shown, live.former] = [live, null];
      };
      live.stop = this.subscribe(live);
    };
    load(pageSize);
    return () => {
      isStopped = true;
      loading?.stop();
      shown?.stop();
    };
  }

  /** Calls `tell(isAllowed)` with each verdict of the guard of a command, or without one of the actor's events. */
  watchAccess(actor, key, command, tell, fail = () => {}) {
    const subscription = {
      fail,
      options: {},
      reset() {},
      begin: () => {
        if (!this.features.includes("access")) return;
        const { id, key: kind } = this.schema.actors[actor];
        const message = command ? Number(this.routes.get(`command ${actor} ${command}`)[0]) : 0;
        this.text({ type: "access", number: subscription.number, actor: id, key: hex(encodeKey(kind, key, actor)), message });
      },
      take: ({ error }) => {
        if (!error || error.name === "Forbidden") tell(!error);
        else if (error.name !== "UnknownMessage") fail(error); // That is an older cluster's answer.
      },
    };
    return this.subscribe(subscription);
  }

  on(actor, key, name, listener, { after = null, last = 0, gap, error, reset, access } = {}) {
    const report = reporter(error), tell = access && deduplicated(access);
    if (key !== ALL_KEYS) key = copyOf(key);
    const subscription = {
      after: null, last, listener, gap, name,
      fail: failure => (tell && failure.name === "Forbidden" ? tell(false) : report(failure)),
      onSubscribed: () => key === ALL_KEYS && tell?.(true),
      options: { error, reset },
      reset: () => {
        if (!reset || !subscription.after) return;
        subscription.after = null;
        guarded(reset);
      },
      startOver: () => {
        if (!subscription.after) return;
        subscription.reset();
        subscription.after = null;
        if (gap) guarded(gap);
      },
      begin: () => {
        const from = after && /^([0-9a-f]+):(\d+)\.(\d+)\.(\d+)$/.exec(after);
        if (after && !from) throw new TypeError(`${after} is not a valid position: pass one that a callback has received`);
        after = null;
        if (from && this.cluster.startsWith(from[1])) subscription.after = from.slice(2).map(Number);
        else if (from) this.tellGap(subscription, "its position is from another cluster");
        const entry = Object.entries(this.schema.messages)
          .find(([, message]) => message.name === name && message.emitted?.includes(actor));
        if (!entry) throw new TypeError(`${actor} has no event ${name} for browsers: give it web=True, or list it in App(web=[...])`);
        const { id, key: kind } = this.schema.actors[actor];
        subscription.kind = kind;
        this.text({ type: "subscribe", number: subscription.number, actor: id, message: Number(entry[0]),
          key: key === ALL_KEYS ? null : hex(encodeKey(kind, key, actor)),
          after: subscription.after, last: subscription.last });
      },
    };
    const stop = this.subscribe(subscription);
    // Whatever else is wrong, the subscription itself reports.
    const failWatch = failure => failure.name === "TooManyRequests" && report(failure);
    const stopWatching = tell && key !== ALL_KEYS ? this.watchAccess(actor, key, null, tell, failWatch) : null;
    return () => {
      stop();
      stopWatching?.();
    };
  }

  /** Names are looked up on each connection, since the app may have been upgraded. */
  start(subscription) {
    // A callback may just have stopped it, or changed the login.
    if (!this.subscriptions.has(subscription.number) || !this.subscribing) return;
    subscription.isStarted = true;
    try { subscription.begin(); } catch (error) { subscription.fail(error); }
  }

  /** Whether the web server has the page's subscriptions. It keeps them while it looks for a new leader. */
  get subscribing() { return this.socket !== null && !this.fresh; }

  /** Returns the function that stops it. */
  subscribe(subscription) {
    const number = ++this.numbers;
    this.subscriptions.set(number, Object.assign(subscription, { number }));
    if (this.hasEnded) subscription.fail(new LeftfoldError("Disconnected", this.reason));
    else if (this.subscribing) this.start(subscription);
    else this.tellLoggedOut(subscription);
    return () => {
      if (this.subscriptions.delete(number) && this.subscribing) this.text({ type: "stop", number });
    };
  }

  subscribed(subscription, { after, gap }) {
    subscription.after = after;
    subscription.onSubscribed();
    if (gap) this.tellGap(subscription, "some events are no longer retained");
  }

  tellGap({ gap, fail, name }, reason) {
    if (gap) guarded(gap);
    else fail(new LeftfoldError("EventsLost", `${name}: ${reason}`));
  }

  position(numbers) { return `${this.cluster.slice(0, 8)}:${numbers.join(".")}`; }

  events(frames) {
    const view = new DataView(frames.buffer, frames.byteOffset, frames.byteLength);
    const subscription = this.subscriptions.get(view.getUint32(EVENTS.number, true));
    const { socket } = this;
    const isWanted = () => this.socket === socket && this.subscriptions.has(subscription?.number);
    for (let at = EVENTS.size; at < frames.length && isWanted(); at += view.getUint32(at, true)) {
      const position = [getUint64(view, at + EVENT.index), view.getUint32(at + EVENT.ordinal, true),
        view.getUint32(at + EVENT.number, true)];
      const body = at + EVENT.size + view.getUint16(at + EVENT.key_length, true);
      const key = frames.subarray(at + EVENT.size, body);
      const rest = frames.subarray(body, at + view.getUint32(at, true));
      subscription.after = position;
      settle({
        resolve: ([event, source]) => guarded(() => subscription.listener(event, this.position(position), source)),
        reject: subscription.fail,
      }, null, () => [
        new Reader(rest, this.schema, this.options.bigint).message(view.getUint16(at + 6, true)),
        decodeKey(subscription.kind, key, this.options.bigint),
      ]);
    }
  }
}

/** A subscription to a query, which draws its newest answer with the optimistic changes that this does not reflect. */
class LiveQuery {
  received = null;              // the body of the newest answer, which a patch refers to
  answer = null;                // the newest: { error, read, index, at }
  shown = null;                 // { answer, changes }
  former = null;                // a live query whose answer the first one probably resembles

  constructor(client, actor, key, name, fields, render, { error, reset, access } = {}) {
    Object.assign(this, { client, actor, name, render, key: copyOf(key), fields: copyOf(fields ?? {}) });
    this.subject = nameOf(actor, key, name);
    this.options = { error, reset };
    this.fail = reporter(error);
    this.tell = access && deduplicated(access);
  }

  begin() {
    const { client } = this, call = client.encode("query", this.actor, this.key, this.name, this.fields);
    if (client.features.includes("patches")) client.send(client.request(TYPE.PATCHED, call.id, this.number, call, this.former?.number));
    else client.send(client.request(TYPE.LIVE, call.id, this.number, call));
  }

  reset() {
    const at = this.answer?.at;
    this.answer = this.shown = null;
    if (at) guarded(this.options.reset ?? (() => this.render(null, at)));
  }

  take(answer) {
    const { client } = this, { socket } = client, isForbidden = answer.error?.name === "Forbidden";
    // A user whose access has ended must not keep the last answer either.
    if (isForbidden) (this.former ?? this).reset();
    this.onAnswer?.(answer.error);
    this.tell?.(!isForbidden);
    if ((isForbidden && this.tell) || client.socket !== socket || !client.subscriptions.has(this.number)) return;
    this.answer = answer;
    this.draw();
  }

  redrawSoon() {
    this.shown = null;
    this.client.drawSoon();
  }

  draw() {
    const { shown } = this;
    if (!this.answer) return;
    const pending = this.client.changes.filter(({ subject }) => subject === this.subject);
    // After a reconnect, only the reply to a command can say whether the newest answer reflects it.
    const isUnclear = shown && !this.answer.error && pending.some(({ command }) => command.isInDoubt);
    const answer = isUnclear ? shown.answer : this.answer, { error, read, index, at } = answer;
    const failure = error?.name === "NoSuchActor" ? null : error;
    const changes = failure ? [] : pending.filter(({ command }) => (command.index ?? Infinity) > index);
    const isShown = shown?.answer === answer && shown.changes.length === changes.length;
    if (isShown && changes.every((change, at) => change === shown.changes[at])) return;
    this.shown = { answer, changes };
    settle({ resolve: value => guarded(() => this.render(value, at)), reject: this.fail }, failure, () => {
      let value = error ? null : read(); // Decoded anew, so that a change may modify it.
      for (const { change } of changes) {
        guarded(() => {
          const changed = change(value, this.fields);
          if (changed !== undefined) value = changed;
        });
      }
      return value;
    });
  }
}

/** Avoids BigInt. Request numbers and log indexes stay below 2^53. */
function getUint64(view, at) { return view.getUint32(at, true) + view.getUint32(at + 4, true) * 2 ** 32; }

function settle({ resolve, reject }, error, read) {
  if (error) return reject(error);
  try { resolve(read()); } catch (failure) { reject(failure); }
}

/** Calls the page's callback with the first value, and with each that differs from the one before. */
function deduplicated(callback) {
  let last;
  return value => {
    if (value !== last) guarded(() => callback(last = value));
  };
}

/** Passes an error to the page's callback, or reports it as uncaught if there is none. */
function reporter(callback) {
  return error => guarded(() => {
    if (!callback) throw error;
    callback(error);
  });
}

/** Next to this script, if the page's own server has served it, so that a path prefix works. Else at the root. */
function defaultUrls() {
  const script = new URL(import.meta.url, location.href);
  const isServed = script.origin === location.origin && /^(?!.*\/(node_modules|@fs)\/).*\/leftfold\.js$/.test(script.pathname);
  const paths = new Set([isServed ? script.pathname.slice(0, -".js".length) : PATH, PATH]);
  return [...paths].map(path => new URL(path, location.href).href.replace(/^http/, "ws"));
}

// What pages use

function actorOf(client, name) {
  const actor = key => ({
    [ADDRESS]: [client, name, key],
    ask: (command, fields, options) => {
      client.leaving.reconcile(); // The command may depend on a presence that has just begun.
      return client.ask({ type: TYPE.COMMAND, actor: name, key, name: command, fields }, options?.optimistic);
    },
    query: (query, fields) => client.query(name, key, query, fields),
    live: (query, fields, render, options) => client.subscribe(new LiveQuery(client, name, key, query, fields, render, options)),
    paginate: (query, fields, render, options) => client.paginate(name, key, query, fields, render, options),
    onLeave: (command, fields) => client.leaving.onLeave(name, key, command, fields),
    presence: (enter, leave, { error, ...fields } = {}) => client.leaving.presence(name, key, { enter, leave, ...fields, fail: reporter(error) }),
    on: (event, listener, options) => client.on(name, key, event, listener, options),
  });
  actor[ADDRESS] = [client, name];
  actor.on = (event, listener, options) => client.on(name, ALL_KEYS, event, listener, options);
  return actor;
}

/** Connect to the web server that the page came from, or to `url` (one, or several that serve the same cluster).
 *  leftfold.d.ts describes the options and the result. */
export function connect(options = {}) {
  const client = new Client(options);
  const members = {
    ...actorOf(client, KEYLESS)(new Uint8Array()),
    /** Call the watcher now and at each change: "live", "reconnecting", "behind" (events or replies come late) or "lost",
     *  with the reason. */
    status(watcher) {
      client.watchers.add(watcher);
      watcher(client.state, client.reason);
      return () => client.watchers.delete(watcher);
    },
    get caller() { return client.identified && client.caller || null; },
    get isLoggedOut() { return client.refusals > 0; },
    renew: () => client.renew(),
    synced: () => client.synced(),
    close: () => client.close(),
    actor: name => actorOf(client, name),
  };
  return new Proxy(members, {
    get: (own, name) => (typeof name === "string" && /^[A-Z]/.test(name) ? actorOf(client, name) : own[name]),
  });
}
