/** A page's connection: it logs in, notices silence, reconnects, and passes on what the web server sends.
 *
 * When a login ends, live queries drop their answers, and all subscriptions wait for the next one.
 */

import {
  PING,
  REQUEST_HEAD_BYTES,
  TYPE,
  bodyOf,
  parseEvents,
  parseRefusal,
  parseReply,
  requestFrame,
  splitFrames,
} from "./leftfold-frames.js";
import { Live } from "./leftfold-live.js";
import { Pending } from "./leftfold-pending.js";
import { Leaving } from "./leftfold-presence.js";
import { actorsOf, Releases, routesOf } from "./leftfold-releases.js";
import { Requests } from "./leftfold-requests.js";
import { Outbox } from "./leftfold-session.js";
import { Subscriptions } from "./leftfold-subscriptions.js";
import { LeftfoldError, Reader, guarded, unhex } from "./leftfold-values.js";

const VERSION = 1;
const PAUSE_MS = [50, 2_000];           // between attempts to connect: the first and the longest
const LOGIN_PAUSE_MS = [500, 30_000];   // the same after a refused token
const PAUSE_GROWTH = 1.5;               // gentle, so that a page is back soon after a short outage
const ATTEMPT_MS = 5_000;               // how long a WebSocket may take to open
const TOKEN_MS = 10_000;                // how long a token function may take
const SILENCE_MS = { asking: 2_000, idle: 15_000 };
const SLOW_BYTES_PER_MS = 2;            // a ping waits behind what was sent before it, on a link this slow
const SLOWNESS_MAX = 16;
const OVERDUE_CHECKS = 30;              // about a second apart; a reply that takes longer for no known reason is lost
const CALLER_BYTES_MAX = 256;           // the web server adds the caller's name to a request
const UPGRADE_REQUIRED = 426;           // the web server's answer to plain HTTP at the WebSocket's path
const UPGRADE_DROPPED = "the web server answers HTTP, but no WebSocket reaches it: " +
  "a proxy must pass on the headers Upgrade and Connection";
const NEEDED_FEATURE = "event guards";  // a web server that lists it has all the others
const SERVER_TOO_OLD = "the web server is too old for this script: upgrade it to leftfold 0.11.0 or later";

export class Client {
  schema = null;
  actors = null;                // the actors of the schema, by name
  routes = null;                // the commands, queries and events of the schema, by kind, actor and name
  state = "reconnecting";
  reason = "";
  watchers = new Set();
  decoded = null;               // { id, bytes }: the session's id as frames have it
  numbers = 0;                  // the last number given to a subscription
  socket = null;
  ready = false;                // whether the cluster accepts requests
  tries = 0;
  behind = false;
  heard_ms = 0;
  oldest = null;                // { request, checks }: how long the oldest unanswered request has been waiting
  pace = 1 - Math.random() / 4; // shortens its timers, so that pages which heard the same event do not ping together
  slowness = 1;                 // multiplies the timeout; doubles after each connection that falls silent
  caller = undefined;           // as the web server names it; undefined until it has
  identified = false;           // whether the caller of a new request is known
  token = undefined;            // of the last attempt to connect
  greeted = 0;                  // a log index from before the last welcome
  refusals = 0;                 // of tokens, since the last login; while there are any, the page is logged out
  endedLogins = 0;              // what was received at another count may be another user's
  httpOnlyUrls = new Set();     // where the web server has answered HTTP since a WebSocket failed to open
  releases = new Releases();
  closed = false;
  listening = new AbortController();

  constructor(urls, options) {
    this.options = options;
    this.urls = urls;
    this.pending = new Pending(this);
    this.outbox = new Outbox(this, this.urls[0]);
    this.leaving = new Leaving(this);
    this.requests = new Requests(this);
    this.subscriptions = new Subscriptions(this);
    this.live = new Live(this);
    if (typeof options.token !== "function") this.outbox.useToken(options.token ?? "");
    this.begin();
  }

  get session() { return this.outbox.session; }
  get cluster() { return this.session.cluster ?? ""; }

  /** Takes over what the page before a reload has stored, connects, and starts watching the network and the tab. */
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

  /** Whether the client has given up, so that only `renew` can connect it again. */
  get hasEnded() { return this.state === "lost" && !this.refusals; }

  /** Whether the page is logged out, and keeps its commands until their user logs in again. */
  get isWaitingForLogin() { return this.refusals > 0 && Boolean(this.options.waitForLogin); }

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
    const url = this.urls[this.tries % this.urls.length];
    const socket = this.socket = new WebSocket(url);
    socket.binaryType = "arraybuffer";
    this.heard_ms = this.began_ms = Date.now();
    this.fresh = true;          // it has no subscriptions yet
    const ifCurrent = action => event => { if (this.socket === socket) action(event); };
    socket.onopen = ifCurrent(() => {
      this.httpOnlyUrls.delete(url);
      socket.onclose = ifCurrent(() => this.reconnect("the connection was closed"));
      this.text({ type: "hello", version: VERSION, session: this.requests.beginConnection(), token });
    });
    socket.onmessage = ifCurrent(({ data }) => {
      this.heard_ms = Date.now();
      if (this.heard_ms - this.pinged_ms < SILENCE_MS.asking) this.slowness = 1;
      this.pinged_ms = 0;
      if (typeof data === "string") this.control(JSON.parse(data));
      else this.takeFrames(new Uint8Array(data));
    });
    socket.onclose = ifCurrent(() => {
      this.tryHttp(url);
      this.reconnect(this.httpOnlyUrls.has(url) ? UPGRADE_DROPPED : "the connection was closed");
    });
  }

  /** Finds out whether a proxy blocks the WebSocket, since a browser does not say why one has failed to open. If the
   *  web server answers plain HTTP at the same address, that is noted. The server may only just have started, so the
   *  proxy is blamed only once the next attempt has failed too. */
  async tryHttp(url) {
    const options = { method: "HEAD", signal: AbortSignal.timeout(ATTEMPT_MS) };
    const response = await globalThis.fetch?.(String(url).replace(/^ws/, "http"), options).catch(() => null);
    const isOpen = this.socket?.readyState === WebSocket.OPEN;
    if (response?.status === UPGRADE_REQUIRED && !isOpen) this.httpOnlyUrls.add(url);
    else this.httpOnlyUrls.delete(url);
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

  /** Schedules the next attempt to connect, after a growing pause. A page that is logged out keeps the state "lost"
   *  while it tries. */
  retry(reason) {
    if (this.hasEnded) return;
    const [first_ms, longest_ms] = this.refusals ? LOGIN_PAUSE_MS : PAUSE_MS;
    const failures = this.refusals ? this.refusals - 1 : this.tries;
    const pause_ms = Math.min(first_ms * PAUSE_GROWTH ** failures, longest_ms);
    const jitter = 0.5 + Math.random() / 2; // Pages that lost their server together must not return together.
    if (this.refusals) this.refusals++;
    this.tries++;
    clearTimeout(this.retryTimer);
    this.retryTimer = setTimeout(() => this.connect(), pause_ms * jitter);
    if (!this.refusals) this.setState("reconnecting", reason);
  }

  /** Connects again because the page says that its login has changed. New requests wait until the web server has named
   *  the caller. */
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

  /** Resets all subscriptions because the login has ended, or may have. Nothing that was received under that login may
   *  stay on the screen. */
  forgetCaller() {
    this.identified = false;
    this.endedLogins++;
    this.leaving.forgetCaller();
    for (const subscription of this.subscriptions.all()) subscription.reset();
  }

  /** Handles a refused token. A token function is asked again later, since its service may only have answered with an
   *  error page. */
  logOut(reason) {
    if (this.isTokenKept && typeof this.options.token === "function") {
      this.token = undefined;   // It may just have expired.
      this.reconnect(reason);
      return;
    }
    const told = this.refusals ? [] : this.subscriptions.all();
    this.refusals ||= 1;
    this.end(reason);
    for (const subscription of told) this.tellLoggedOut(subscription);
    if (typeof this.options.token === "function" && this.refusals) this.retry(reason);
  }

  /** Tells a subscription's `error` callback that the page is logged out, unless it has a `reset` callback. The
   *  subscription stays in place for the next login. Being logged out is no failure, so it is never reported as
   *  uncaught. */
  tellLoggedOut({ options: { error, reset } }) {
    if (this.refusals && error && !reset) guarded(() => error(new LeftfoldError("Disconnected", this.reason)));
  }

  /** Sends a new token, since the current one expires soon. If there is no new one, the web server closes the
   *  connection at the expiry. */
  async sendNewToken() {
    const { socket } = this;
    const token = await this.currentToken().catch(() => this.token);
    if (this.socket === socket && token !== this.token) this.text({ type: "token", token: this.token = token });
  }

  /** Pings a web server that has been silent, and reconnects if the ping or a reply is overdue. A browser by itself is
   *  slow to notice that the network is gone. */
  checkLiveness() {
    const now = Date.now();
    const unanswered = [...this.outbox.waiting.values(), ...this.requests.queries.values()];
    const silence_ms = unanswered.length ? SILENCE_MS.asking : SILENCE_MS.idle * this.pace;
    if (!this.socket) return;
    if (this.socket.readyState === WebSocket.CONNECTING) {
      if (now - this.began_ms > ATTEMPT_MS) this.reconnect("no answer in time");
    } else if (this.pinged_ms) {
      const bytes = unanswered.reduce((sum, { body }) => sum + (body?.length ?? 0), 0);
      const upload_ms = bytes / SLOW_BYTES_PER_MS;
      if (now - this.pinged_ms > SILENCE_MS.asking * this.slowness + upload_ms) {
        this.slowness = Math.min(2 * this.slowness, SLOWNESS_MAX);
        this.reconnect("the web server is silent");
      }
    } else if (this.countWait(unanswered[0]) > OVERDUE_CHECKS) {
      this.reconnect("a reply is overdue");
    } else if (now - this.heard_ms > silence_ms) {
      this.pinged_ms = now;
      this.send(PING);
    }
  }

  /** Counts how many checks in a row have found this request unanswered while the connection seemed healthy. A reply
   *  can be lost even then: it goes to the web server that has last sent a frame of the session, which may be one that
   *  the page has left. */
  countWait(request) {
    if (!request || request !== this.oldest?.request || this.state !== "live") this.oldest = { request, checks: 0 };
    return ++this.oldest.checks;
  }

  setState(state, reason = "") {
    if (state === this.state && reason === this.reason) return;
    this.state = state;
    this.reason = reason;
    for (const watcher of this.watchers) guarded(() => watcher(state, reason));
  }

  setConnected() { this.setState(this.behind ? "behind" : "live"); }

  /** Handles a JSON message from the web server. */
  control(message) {
    switch (message.type) {
      case "welcome": this.welcome(message); break;
      case "lost":
        this.ready = false;
        this.refusals = 0;
        if (!this.identified) this.outbox.useCaller(message.caller);
        this.setState("reconnecting", `the web server has no connection to the cluster: ${message.why}`);
        break;
      case "behind":
        this.behind = message.behind;
        if (this.ready) this.setConnected();
        break;
      case "subscribed": {
        const subscription = this.subscriptions.get(message.number);
        if (subscription) this.subscriptions.subscribed(subscription, message);
        break;
      }
      case "failed":
        this.subscriptions.get(message.number)?.fail(new LeftfoldError(message.name, message.why));
        break;
      case "session": this.requests.confirmSession(message.id); break;
      case "build": this.releases.takeBuild(message.checksum); break;
      case "renew": this.sendNewToken(); break;
      case "synced": this.live.takeSynced(message.index); break;
      case "refused":
        if (message.again === "later") this.reconnect(message.why);
        else if (message.login) this.logOut(message.why);
        else this.giveUp(message.why);
    }
  }

  /** Handles the web server's greeting, which names the cluster and the caller, and has the schema. It then starts the
   *  subscriptions, and sends whatever is unanswered. */
  welcome(message) {
    if (!message.features?.includes(NEEDED_FEATURE)) return this.giveUp(SERVER_TOO_OLD);
    if (this.refusals) {
      this.refusals = 0;
      this.state = "reconnecting"; // Watchers hear of the state that follows.
    }
    const { outbox } = this;
    if (this.cluster && this.cluster !== message.cluster) return this.changeCluster(message.cluster);
    outbox.useCaller(message.caller);
    if (outbox.isOfAnother(message.caller)) return this.changeCaller(message.caller);
    this.caller = this.session.caller = message.caller;
    this.requests.nameSession();
    this.identified = true;
    this.session.cluster = message.cluster;
    this.window = message.window;
    this.greeted = message.index;
    this.requests.index = this.greeted || this.requests.index;  // Just after a failover, a web server knows none.
    this.oldest = null;
    this.bytes_max = message.frame_bytes_max - REQUEST_HEAD_BYTES - CALLER_BYTES_MAX;
    this.schema = message.schema;
    this.routes = routesOf(this.schema);
    this.actors = actorsOf(this.schema);
    this.ready = true;
    this.tries = 0;
    const starting = this.fresh ? this.subscriptions.all() : [];
    if (this.fresh) {
      this.requests.isPageNamed = false;
      this.live.beginConnection();
      this.text({ type: "builds" });
    }
    this.fresh = false;
    const queries = [...this.requests.queries.values()];
    this.leaving.enterAgain();  // A waiting command may depend on it. From here on, a callback may change the login.
    if (this.identified) outbox.numberAll();
    for (const subscription of starting) this.subscriptions.start(subscription);
    if (!this.ready) return;
    this.requests.resend();
    for (const query of queries) this.requests.sendQuery(query);
    for (const sync of [...this.live.syncs]) this.live.sendSync(sync);
    if (this.isTokenKept) this.sendNewToken();
    this.isTokenKept = false;
    this.setConnected();
  }

  /** Starts over with another cluster, such as one that was restored from a backup. That cluster does not know the
   *  page's session, and the positions of earlier events mean nothing to it. */
  changeCluster(cluster) {
    this.session.cluster = cluster;
    this.requests.written = 0;
    this.live.changeCluster();
    this.outbox.changeCluster();
    this.reconnect("the cluster was replaced");
    for (const subscription of this.subscriptions.all()) subscription.startOver?.();
  }

  /** Starts over in a new session, since the web server has named another user than the session's. */
  changeCaller(caller) {
    this.outbox.changeCaller(caller);
    for (const query of this.requests.queries.values()) {
      if (query.body) this.requests.failQuery(query, new LeftfoldError("CallerChanged", "another user has logged in"));
    }
    this.disconnect();
    this.forgetCaller();
    this.retry("another user has logged in");
  }

  /** Disconnects, and fails all calls, except for commands that wait for the next login. */
  end(reason) {
    this.disconnect();
    clearTimeout(this.retryTimer);
    const error = new LeftfoldError("Disconnected", reason);
    for (const { reject } of [...this.requests.queries.values(), ...this.live.syncs.splice(0)]) reject(error);
    this.requests.queries.clear();
    if (!this.isWaitingForLogin) this.outbox.disconnect(reason);
    if (this.refusals) {
      this.outbox.endLogin();
      this.forgetCaller();
    }
    this.setState("lost", reason);
  }

  /** Ends the connection for good, for a reason that another token would not change. */
  giveUp(reason) {
    this.refusals = 0;
    this.end(reason);
    const error = new LeftfoldError("Disconnected", reason);
    for (const { isStarted, fail } of this.subscriptions.all()) if (!isStarted) fail(error);
  }

  close() {
    if (this.closed) return;
    const { id, state } = this.session;
    const isOver = state === "OPEN" && this.outbox.waiting.size === 0;
    if (isOver && this.requests.namedSession === id) this.send(this.request(TYPE.CLOSE, 0, 0));
    this.closed = true;
    clearInterval(this.watchdog);
    this.listening.abort();
    this.giveUp("the page has closed the connection");
    this.outbox.close();
  }

  text(message) { this.send(JSON.stringify(message)); }
  send(bytes) { if (this.socket?.readyState === WebSocket.OPEN) this.socket.send(bytes); }

  // For requests and subscriptions

  /** Builds a frame in the session that this connection has last named. */
  request(type, id, number, call, unanswered) {
    const session = this.requests.namedSession;
    if (this.decoded?.id !== session) this.decoded = { id: session, bytes: unhex(session) };
    return requestFrame(this.decoded.bytes, type, id, number, call, unanswered);
  }

  nextNumber() { return ++this.numbers; }

  /** Whether the web server has the page's subscriptions. It keeps them while it looks for a new leader. */
  get subscribing() { return this.socket !== null && !this.fresh; }

  requireConnection() {
    if (this.state === "lost") throw new LeftfoldError("Disconnected", this.reason);
  }

  /** Formats a log position for the page. It begins with a part of the cluster's id, so that a position from another
   *  cluster is recognized. */
  position(numbers) { return `${this.cluster.slice(0, 8)}:${numbers.join(".")}`; }

  /** A function that decodes a message anew at each call, with the schema that it arrived under. */
  decoder(id, body) {
    const { schema } = this;
    return () => new Reader(body, schema, this.options.bigint).message(id);
  }

  // Incoming frames

  takeFrames(bytes) {
    const { socket } = this;
    const frames = splitFrames(bytes);
    const answers = [];
    for (const [at, frame] of frames.entries()) {
      // A callback may have ended the login, and the rest is then the previous user's.
      if (this.socket !== socket) return;
      const next = frames[at + 1];
      switch (frame.type) {
        case TYPE.EVENTS: this.subscriptions.takeEvents(parseEvents(frame)); break;
        case TYPE.REFUSED: this.requests.takeRefusal(parseRefusal(frame)); break;
        case TYPE.REPLY: this.requests.takeReply(this.replyOf(frame, next)); break;
        case TYPE.ANSWER: this.requests.takeAnswer(this.replyOf(frame, next)); break;
        case TYPE.LIVE: case TYPE.PATCHED: answers.push({ type: frame.type, ...this.replyOf(frame, next) });
      }
    }
    if (answers.length && this.socket === socket) this.live.takeAnswers(answers);
  }

  /** Parses a reply. If it is a rejection, the `next` frame may hold the name and fields of the exception. */
  replyOf(frame, next) {
    const reply = parseReply(frame);
    if (reply.error?.name === "Rejected" && next?.type === TYPE.REJECTION) {
      reply.error.rejection = this.rejectionOf(next);
    }
    return reply;
  }

  /** The name and the fields of a subclass of Rejected. */
  rejectionOf(frame) {
    const reader = new Reader(bodyOf(frame), this.schema, this.options.bigint);
    const name = reader.value("str");
    try {
      return { name, fields: reader.record(this.schema.rejections?.[name] ?? [], name) };
    } catch (cause) {  // Such as an integer that needs BigInt. The call was still rejected.
      return { name, get fields() { throw cause; } };
    }
  }
}
