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
 * session, and its unanswered commands, survive a reload of the page (on https and on localhost).
 * A session belongs to one caller, and its commands are never sent under another one's login.
 * When a login ends, live queries drop their answers, and all subscriptions wait for the next one.
 *
 * The web server describes the messages and their types. Values are never rounded: an
 * integer that a number cannot hold is an error, unless connect({ bigint: true }) asks for BigInt.
 */

import { Leaving, SessionStore } from "./leftfold-session.js";
import { Reader, Writer, decodeKey, encodeKey, hex, unhex, writeFields } from "./leftfold-values.js";

const PATH = "/leftfold";
const VERSION = 1;

const TYPE = { OPEN: 2, COMMAND: 3, CLOSE: 4, QUERY: 5, PING: 8, REPLY: 17, ANSWER: 18, EVENT: 19, REFUSED: 22,
  LIVE: 64, EVENTS: 65, WILL: 66, CANCEL_WILL: 67, REJECTION: 68, PRESENT: 69, ABSENT: 70 };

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
const END = 0xffffffff;
const ADDRESS = Symbol.for("leftfold.address"); // by which react.js compares actors
const KEYLESS = "App";                  // the actor of commands and queries without a key
const ALL_KEYS = Symbol("all keys");

/** A call that ended without a reply. `name` says why: Rejected (the handler refused), Unknown (it may or may
 *  not have run), ActorFailed, BadRequest and the other errors of leftfold's clients. */
export class LeftfoldError extends Error {
  /** If the handler raised a subclass of Rejected: its `name` and its `fields`. */
  rejection = null;

  constructor(name, message) {
    super(message || name);
    this.name = name;
  }
}

// The connection

class Client {
  schema = null;
  routes = null;                // the commands and queries of the schema, by kind, actor and name
  cluster = "";
  state = "reconnecting";
  reason = "";
  watchers = new Set();
  early = [];                   // requests made before the schema was known
  session = null;               // { id, caller, opened, last, at }: `at` is the log position of the last reply
  decoded = null;               // { id, bytes }: the session's id as frames have it
  commands = new Map();         // unanswered, by number, in order
  next = 1;                     // the next command to send on this connection
  queries = new Map();
  subscriptions = new Map();    // to events, and live queries
  numbers = 0;                  // the last number given to a query or a subscription
  socket = null;
  ready = false;                // whether the cluster accepts requests
  tries = 0;
  behind = false;
  heard_ms = 0;
  slowness = 1;                 // multiplies the timeout; doubles after each connection that falls silent
  caller = undefined;           // as the web server names it; undefined until it has, and with an older one
  identified = false;           // whether the caller of a new request is known
  token = undefined;            // of the last attempt to connect
  written = 0;                  // the log index of the newest reply to a command
  refusals = 0;                 // of tokens, since the last login; while there are any, the page is logged out
  closed = false;
  listening = new AbortController();
  syncs = [];                   // { index, resolve, reject }

  constructor(options) {
    this.options = options;
    this.urls = [options.url ?? defaultUrls()].flat();
    this.store = new SessionStore(this.urls[0]);
    this.leaving = new Leaving(this, TYPE);
    this.begin();
  }

  async begin() {
    const saved = await this.store.resume();
    if (this.closed) return;
    if (saved) {
      this.session = saved;
      this.cluster = saved.cluster;
      for (const command of saved.waiting) {
        const bytes = { key: unhex(command.key), body: unhex(command.body) };
        this.commands.set(command.number, { ...command, ...bytes, sent: 1, resumed: true });
      }
    } else {
      this.session = { id: await this.store.begin(), opened: false, last: 0, at: [0, 0] };
    }
    if (this.closed) return;
    const { signal } = this.listening;
    this.connect();
    this.watchdog = setInterval(() => this.checkLiveness(), SILENCE_MS.asking / 2);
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
    let token;
    try {
      token = this.keepsToken ? this.token : await this.currentToken();
      this.keepsToken = false;
    } catch (error) {
      if (this.attempt === attempt) this.retry(`there is no token: ${error?.message ?? error}`);
      return;
    }
    if (this.attempt !== attempt || this.hasEnded) return;
    // Requests were made under a token that no web server has seen, so the new one may be another user's.
    if (!this.identified && this.token !== undefined && token !== this.token) this.dropEarlyCommands();
    this.token = token;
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
    if (!this.identified) this.dropEarlyCommands();
    this.disconnect();
    this.token = undefined;
    this.keepsToken = false;
    this.tries = this.refusals = 0;
    this.forgetCaller();
    this.setState("reconnecting", "the login has changed");
    if (this.session) this.retry("the login has changed");
  }

  /** The login has ended, or may have: nothing that was received under it may stay on the screen. */
  forgetCaller() {
    this.identified = false;
    this.leaving.forgetCaller();
    for (const subscription of [...this.subscriptions.values()]) subscription.reset();
  }

  /** A token function is asked again later, since its service may have answered with an error page. */
  logOut(reason) {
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

  dropEarlyCommands() {
    const error = new LeftfoldError("CallerChanged", "the login changed before this command was sent");
    for (const { isCommand, reject } of this.early) if (isCommand) reject(error);
    this.early = this.early.filter(({ isCommand }) => !isCommand);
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
    const asking = this.commands.size > 0 || this.queries.size > 0;
    const silence_ms = asking ? SILENCE_MS.asking : SILENCE_MS.idle;
    if (!this.socket) return;
    if (this.socket.readyState === WebSocket.CONNECTING) {
      if (now - this.began_ms > ATTEMPT_MS) this.reconnect("no answer in time");
    } else if (this.pinged_ms) {
      const bytes = [...this.commands.values(), ...this.queries.values()].reduce((sum, { body }) => sum + body.length, 0);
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
    if (this.cluster && this.cluster !== message.cluster) {
      // Another cluster, restored from a backup perhaps: it knows nothing of this session.
      for (const subscription of this.subscriptions.values()) subscription.after = null;
      this.cluster = message.cluster;
      this.written = 0;
      for (const sync of this.syncs) sync.index = 0;
      this.expire("the cluster was replaced", true);
      return;
    }
    if (this.isOfAnotherCaller(message.caller)) {
      for (const command of this.commands.values()) {
        command.reject?.(command.sent
          ? new LeftfoldError("Unknown", "another user has logged in: this command may or may not have run")
          : new LeftfoldError("CallerChanged", "another user logged in before this command was sent"));
      }
      this.commands.clear();
      for (const { reject } of this.queries.values()) reject(new LeftfoldError("CallerChanged", "another user has logged in"));
      this.queries.clear();
      this.session.caller = message.caller;
      this.keepsToken = true;   // Requests made meanwhile were made under this token.
      this.leaving.forgetRegistrations();
      this.expire("another user has logged in");
      this.forgetCaller();
      this.setState("reconnecting", "another user has logged in");
      return;
    }
    this.caller = this.session.caller = message.caller;
    this.identified = true;
    this.cluster = message.cluster;
    this.window = message.window;
    this.bytes_max = message.frame_bytes_max - COMMAND.size - CALLER_BYTES_MAX;
    this.schema = message.schema;
    this.routes = new Map(Object.entries(this.schema.messages)
      .map(([id, description]) => [`${description.kind} ${description.actor} ${description.name}`, [id, description]]));
    this.ready = true;
    this.tries = 0;
    this.hasPresence = message.presence;
    const starting = this.fresh ? [...this.subscriptions.values()] : [];
    if (this.fresh) this.isPageNamed = false;
    this.fresh = false;
    const early = this.early.splice(0); // A callback below may change the login, and make requests under the new one.
    this.leaving.enterAgain();
    for (const subscription of starting) this.start(subscription);
    for (const query of this.queries.values()) this.send(query.frame());
    for (const { index } of this.syncs) this.text({ type: "sync", index });
    this.resend();
    for (const { run } of early) run();
    if (this.ready) this.setState(this.behind ? "behind" : "live");
  }

  isOfAnotherCaller(caller) {
    const { session } = this;
    if (caller === undefined) return false;
    // An older script has stored no caller. If it has opened the session, the cluster knows its owner.
    if (session.caller === undefined) return caller !== "" && !session.opened && this.commands.size > 0;
    return session.caller !== caller;
  }

  /** Unsent commands are dropped, and the outcome of the others is unknown. */
  end(reason) {
    this.disconnect();
    clearTimeout(this.retryTimer);
    const error = new LeftfoldError("Disconnected", reason);
    for (const { reject } of [...this.early, ...this.queries.values(), ...this.syncs.splice(0)]) reject(error);
    for (const { number, sent, reject } of [...this.commands.values()].reverse()) {
      // The session may continue later, so its numbers must have no gap.
      const isDropped = !sent && number === this.session.last;
      reject?.(isDropped ? error : new LeftfoldError("Unknown", `${reason}: this command may or may not have run`));
      if (isDropped) {
        this.commands.delete(number);
        this.session.last--;
      }
    }
    if (this.session) this.save();
    this.early = [];
    this.queries.clear();
    if (this.refusals) this.forgetCaller();
    this.setState("lost", reason);
  }

  /** Another token would not help. */
  giveUp(reason) {
    this.refusals = 0;
    this.end(reason);
    const error = new LeftfoldError("Disconnected", reason);
    for (const { isStarted, fail } of [...this.subscriptions.values()]) if (!isStarted) fail(error);
  }

  /** A session with unanswered commands stays stored, for the page's next connection. */
  close() {
    if (this.closed) return;
    if (this.session?.opened && this.commands.size === 0) this.send(this.request(TYPE.CLOSE, 0, 0));
    this.closed = true;
    clearInterval(this.watchdog);
    this.listening.abort();
    this.giveUp("the page has closed the connection");
    this.store.close(!this.session || this.commands.size > 0);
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

  /** Run this as soon as the schema and the caller are known: at once, or after the next connection. */
  whenIdentified(action, reject, isCommand = false) {
    const run = () => { try { action(); } catch (error) { reject(error); } };
    if (this.state === "lost") reject(new LeftfoldError("Disconnected", this.reason));
    else if (this.identified) run();
    else this.early.push({ run, reject, isCommand });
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

  ask(actor, key, name, fields = {}, type = TYPE.COMMAND) {
    return new Promise((resolve, reject) => this.whenIdentified(() => {
      if (type >= TYPE.PRESENT) this.require("presence", this.hasPresence === true);
      else if (type !== TYPE.COMMAND) this.require("onLeave");
      this.enqueue(Object.assign(this.encode("command", actor, key, name, fields), { type, sent: 0, resolve, reject }));
    }, reject, true));
  }

  synced() {
    return new Promise((resolve, reject) => this.whenIdentified(() => {
      this.require("synced");
      this.syncs.push({ index: this.written, resolve, reject });
      if (this.ready) this.text({ type: "sync", index: this.written });
    }, reject));
  }

  require(feature, isOffered = this.caller !== undefined) {
    if (!isOffered) throw new LeftfoldError("Unsupported", `${feature} needs a newer web server`);
  }

  enqueue(command) {
    command.number = ++this.session.last;
    this.commands.set(command.number, command);
    this.flushSoon();
  }

  query(actor, key, name, fields = {}) {
    return new Promise((resolve, reject) => this.whenIdentified(() => {
      const call = this.encode("query", actor, key, name, fields);
      const number = ++this.numbers;
      const frame = () => this.request(TYPE.QUERY, call.id, number, call);
      this.queries.set(number, { frame, body: call.body, resolve, reject });
      if (this.ready) this.send(frame());
    }, reject));
  }

  /** All commands up to this one are answered. */
  get answered() {
    return (this.commands.keys().next().value ?? this.session.last + 1) - 1;
  }

  flushSoon() {
    if (this.flushing) return;
    this.flushing = true;
    Promise.resolve().then(() => { this.flushing = false; this.flush(); });
  }

  save() {
    if (!this.store.isActive) return;
    const waiting = [...this.commands.values()].map(({ number, type, id, version, key, body }) =>
      ({ number, type, id, version, key: hex(key), body: hex(body) }));
    this.store.save({ ...this.session, cluster: this.cluster, waiting });
  }

  /** Send the commands that have not been sent on this connection. They are stored first, so that a page that is
   *  reloaded meanwhile knows their numbers. */
  flush() {
    this.save();
    if (!this.ready || this.commands.size === 0) return;
    if (!this.session.opened) {
      if (!this.opening) this.send(this.request(TYPE.OPEN, 0, 0));
      this.opening = true;
      return;
    }
    const { answered } = this;
    const frames = [];
    let bytes = 0;
    for (const command of this.commands.values()) {
      if (command.number < this.next || command.number > answered + this.window) continue;
      if (command.type >= TYPE.PRESENT && !this.isPageNamed) {
        this.text({ type: "page", id: this.leaving.page });
        this.isPageNamed = true;
      }
      const unanswered = command.number - Math.min(answered, command.number - 1);
      frames.push(this.request(command.type ?? TYPE.COMMAND, command.id, command.number, command, unanswered));
      command.sent++;
      this.next = command.number + 1;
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
    this.next = 1;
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
      else if (type === TYPE.REPLY || type === TYPE.ANSWER || type === TYPE.LIVE) {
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
    const body = frame.subarray(REPLY.size);
    const error = status && new LeftfoldError(status, new TextDecoder().decode(body));
    if (status === "Rejected") error.rejection = this.rejection(following);
    const read = () => new Reader(body, this.schema, this.options.bigint).message(id);
    if (type === TYPE.LIVE) {
      this.subscriptions.get(number)?.render(error, read, this.position([at[0], END, END]));
    } else if (type === TYPE.ANSWER) {
      const query = this.queries.get(number);
      this.queries.delete(number);
      if (query) settle(query, error, read);
    } else if (number === 0) {
      this.opened(error);
    } else if (this.commands.has(number)) {
      this.answer(this.commands.get(number), at, status, error, read);
    }
  }

  opened(error) {
    this.opening = false;
    if (error) {
      for (const command of this.commands.values()) command.reject?.(error);
      this.commands.clear();
      this.session.last = 0;
      this.next = 1;
    } else {
      this.session.opened = true;
    }
    this.flush();
  }

  answer(command, at, status, error, read) {
    const { number } = command;
    if (this.reason === COMMANDS_WAIT) this.setState(this.behind ? "behind" : "live");
    const isNewer = at[0] > this.session.at[0] || (at[0] === this.session.at[0] && at[1] > this.session.at[1]);
    if (status === "SessionExpired") {
      this.expire("the cluster has forgotten this session");
    } else if (status === "OutOfOrder" && number === this.answered + 1 && isNewer) {
      this.expire("the cluster has lost earlier commands of this session", true);
    } else if (status === "OutOfOrder" || status === "WindowExceeded") {
      this.resendLater();       // An earlier command has to come first.
    } else {
      if (isNewer) this.session.at = at;
      this.written = Math.max(this.written, at[0]);
      this.commands.delete(number);
      if (!command.resumed) settle(command, error, read);
      else if (status !== "AnswerForgotten" && (command.type ?? TYPE.COMMAND) === TYPE.COMMAND) {
        const { name } = this.schema.messages[command.id] ?? {};
        if (this.options.resumed) settle({
          resolve: reply => guarded(() => this.options.resumed(name, reply, null)),
          reject: failure => guarded(() => this.options.resumed(name, null, failure)),
        }, error, read);
      }
      this.flushSoon();
    }
  }

  refused(frame) {
    const view = new DataView(frame.buffer, frame.byteOffset);
    const number = getUint64(view, REFUSED.request);
    const refused = view.getUint16(6, true) >> 8;
    if (refused === TYPE.QUERY) {
      const query = this.queries.get(number);
      if (query) setTimeout(() => { if (this.ready && this.queries.has(number)) this.send(query.frame()); }, RETRY_MS);
      return;
    }
    if (view.getUint8(6) === DISK_FULL && this.ready) this.setState("behind", COMMANDS_WAIT);
    const command = this.commands.get(number);
    if (command?.sent === 1 && !command.resumed) command.sent = 0; // It is in no log.
    this.resendLater();
  }

  /** The session is gone. A command that was sent once, just now, has not run and moves to a new session;
   *  the outcome of one that was sent earlier is unknown. */
  async expire(reason, all = false) {
    const waiting = [...this.commands.values()];
    this.commands.clear();
    this.ready = false;
    for (const command of waiting) {
      const error = new LeftfoldError("Unknown", `${reason}: this command may or may not have run`);
      if (command.resumed) guarded(() => this.options.resumed?.(this.schema?.messages[command.id]?.name, null, error));
      else if (all || command.sent > 1) command.reject(error);
    }
    const moving = all ? [] : waiting.filter(({ resumed, sent }) => !resumed && sent <= 1);
    const id = await this.store.begin();
    if (this.closed) {
      for (const { reject } of moving) reject(new LeftfoldError("Disconnected", this.reason));
      return;
    }
    const since = [...this.commands.values()];
    this.commands.clear();
    this.session = { id, caller: this.session.caller, opened: false, last: 0, at: [0, 0] };
    for (const command of [...moving, ...since]) this.enqueue({ ...command, sent: 0 });
    this.reconnect(reason);
  }

  // Subscriptions

  live(actor, key, name, fields, render, { error, reset } = {}) {
    const number = ++this.numbers;
    const fail = reporter(error);
    let shownAt = null;
    return this.subscribe(number, {
      fail,
      options: { error, reset },
      reset: () => {
        const at = shownAt;
        shownAt = null;
        if (at) guarded(reset ?? (() => render(null, at)));
      },
      begin: () => {
        const call = this.encode("query", actor, key, name, fields ?? {});
        this.send(this.request(TYPE.LIVE, call.id, number, call));
      },
      render: (failure, read, at) => {
        // A user whose access has ended must not keep the last answer either.
        if (failure?.name === "Forbidden") this.subscriptions.get(number).reset();
        shownAt = at;
        if (failure?.name === "NoSuchActor") guarded(() => render(null, at));
        else settle({ resolve: answer => guarded(() => render(answer, at)), reject: fail }, failure, read);
      },
    });
  }

  on(actor, key, name, listener, { after = null, last = 0, gap, error, reset } = {}) {
    const number = ++this.numbers;
    const subscription = {
      after: null, last, listener, gap, name,
      fail: reporter(error),
      options: { error, reset },
      reset: () => {
        if (!reset || !subscription.after) return;
        subscription.after = null;
        guarded(reset);
      },
      begin: () => {
        const from = after && /^([0-9a-f]+):(\d+)\.(\d+)\.(\d+)$/.exec(after);
        if (after && !from) throw new TypeError(`${after} is not a valid position: pass one that a callback has received`);
        after = null;
        if (from && this.cluster.startsWith(from[1])) subscription.after = from.slice(2).map(Number);
        else if (from) guarded(() => gap?.());
        const entry = Object.entries(this.schema.messages)
          .find(([, message]) => message.name === name && message.emitted?.includes(actor));
        if (!entry) throw new TypeError(`${actor} has no event ${name} for browsers: give it web=True, or list it in App(web=[...])`);
        const { id, key: kind } = this.schema.actors[actor];
        subscription.kind = kind;
        this.text({ type: "subscribe", number, actor: id, message: Number(entry[0]),
          key: key === ALL_KEYS ? null : hex(encodeKey(kind, key, actor)),
          after: subscription.after, last: subscription.last });
      },
    };
    return this.subscribe(number, subscription);
  }

  /** Names are looked up on each connection, since the app may have been upgraded. */
  start(subscription) {
    if (!this.subscriptions.has(subscription.number)) return; // A callback has just stopped it.
    subscription.isStarted = true;
    try { subscription.begin(); } catch (error) { subscription.fail(error); }
  }

  /** Whether the web server has the page's subscriptions. It keeps them while it looks for a new leader. */
  get subscribing() { return this.socket !== null && !this.fresh; }

  /** Returns the function that stops it. */
  subscribe(number, subscription) {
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
    if (gap && subscription.gap) guarded(subscription.gap);
    else if (gap) subscription.fail(new LeftfoldError("EventsLost", `${subscription.name}: some events are no longer retained`));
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

/** Avoids BigInt. Request numbers and log indexes stay below 2^53. */
function getUint64(view, at) { return view.getUint32(at, true) + view.getUint32(at + 4, true) * 2 ** 32; }

function joined(frames) {
  if (frames.length === 1) return frames[0];
  const all = new Uint8Array(frames.reduce((size, frame) => size + frame.length, 0));
  frames.reduce((at, frame) => (all.set(frame, at), at + frame.length), 0);
  return all;
}

function settle({ resolve, reject }, error, read) {
  if (error) return reject(error);
  try { resolve(read()); } catch (failure) { reject(failure); }
}

/** An exception in the page's own callback is reported as uncaught, and affects no other. */
function guarded(action) {
  try { action(); } catch (error) { (globalThis.reportError ?? console.error)(error); }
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
    ask: (command, fields) => {
      client.leaving.reconcile(); // The command may depend on a presence that has just begun.
      return client.ask(name, key, command, fields);
    },
    query: (query, fields) => client.query(name, key, query, fields),
    live: (query, fields, render, options) => client.live(name, key, query, fields, render, options),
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
