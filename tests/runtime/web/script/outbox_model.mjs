/** Runs the real script through random calls, reloads, outages, logins and tabs, in virtual time.
 *
 *     node outbox_model.mjs FOLDER FIRST_SEED COUNT
 *
 * The browser and the web server are models. It prints how often each outcome occurred, or exits with the history of the
 * first seed in which a command ran twice, ran as another user or with other values, or vanished without a word.
 */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

const [folder, firstSeed, count] = process.argv.slice(2);
const CALLS_MAX = 40, STEPS = 60;
const GLOBALS = ["globalThis", "document", "navigator", "sessionStorage", "WebSocket", "AbortSignal", "Date", "Math",
  "setTimeout", "clearTimeout", "setInterval", "clearInterval"];
const read = name => readFileSync(`${folder}/${name}`, "utf8");
/** A module, after those that it imports. */
const withImports = name => [...[...read(name).matchAll(/ from "\.\/(.*)";$/gm)].flatMap(([, other]) => withImports(other)), name];
const source = [...new Set(withImports("leftfold.js"))].map(read)
  .join("\n").replace(/^import \{[^}]*\} from .*$|^export \{.*$|^export /gm, "").replace("import.meta.url", "''");
/** Each page gets its own copy of the modules, with its own globals. */
const load = new Function(...GLOBALS, `${source}; return connect;`);

// Each call has a command of its own, since `resumed` tells another user only its name.
const schema = { actors: { Room: { id: 1, key: "str" } }, messages: Object.fromEntries(Array.from({ length: CALLS_MAX }, (_, at) =>
  [at + 1, { name: `call${at}`, kind: "command", actor: "Room", version: 0, fields: [["text", "str", false]] }])) };
const QUERY_ID = CALLS_MAX + 1;
schema.messages[QUERY_ID] = { name: "echo", kind: "query", actor: "Room", version: 0, fields: [["text", "str", false]] };
const REJECTED = 1, OUT_OF_ORDER = 4, SESSION_EXPIRED = 5, ANSWER_FORGOTTEN = 11;

class World {
  now_ms = 0;
  slept_ms = 0;                 // passes for Date, but not for timers
  timers = new Set();
  history = [];
  calls = [];
  order = [];                   // in which the calls have run
  locks = new Map();            // by name: the requests, of which the first holds it
  sessions = new Map();
  sockets = new Set();
  visitors = new Set();
  index = 0;
  evictedIndex = 0;
  opens = [];                   // each repeats an evictable OPEN
  queue = null;                 // while the leader is overloaded: the requests that wait
  cluster = "c1";
  isServerUp = true;
  isClusterUp = true;
  areTokensUp = true;
  canReadReplies = true;
  hasRivalHeirs = false;        // whether a duplicate may take over a discarded tab's calls, and send them late

  constructor(seed) {
    this.seed = seed * 7919 + 1;
    this.waitsForLogin = seed % 2 === 1;
    this.admitsGuests = this.random() < 0.5;
    this.hasOneUser = this.random() < 0.3;
    this.rotatesTokens = !this.hasOneUser && this.random() < 0.5;
    this.isServerUp = this.random() < 0.6;
    this.isClusterUp = this.random() < 0.6;
    this.tabs = [new Tab(this, {}, this.hasOneUser ? "ann" : this.pick(["ann", "ann", ""]), "")];
  }

  random() { return (this.seed = this.seed * 48271 % 2147483647) / 2147483647; }
  pick(items) { return items[Math.floor(this.random() * items.length)]; }
  note(text) { this.history.push(`${Math.round(this.now_ms)} ms: ${text}`); }

  after(delay_ms, action) {
    const timer = { at_ms: this.now_ms + delay_ms, action };
    this.timers.add(timer);
    return timer;
  }

  async run(duration_ms) {
    const end_ms = this.now_ms + duration_ms;
    for (;;) {
      await new Promise(setImmediate);
      for (const tab of this.tabs) tab.checkInvariants();
      const next = [...this.timers].reduce((first, timer) => (first?.at_ms <= timer.at_ms ? first : timer), null);
      if (!(next?.at_ms <= end_ms)) break;
      this.timers.delete(next);
      this.now_ms = next.at_ms;
      next.action();
    }
    this.now_ms = end_ms;
  }

  // The web server and the cluster

  receive(socket, message) {
    if (socket.isForgotten) return;
    if (typeof message === "string") return this.greet(socket, JSON.parse(message));
    const view = new DataView(message.buffer, message.byteOffset);
    for (let at = 0; at < message.length; at += view.getUint32(at, true)) {
      const frame = message.subarray(at, at + view.getUint32(at, true));
      const [type, id] = [view.getUint16(at + 4, true), view.getUint16(at + 6, true)];
      if (type === 8) socket.deliver(new Uint8Array([8, 0, 0, 0, 23, 0, 0, 0]).buffer);
      else if (this.queue) this.queue.push([type, id, view.getUint32(at + 24, true), frame]);
      else if (this.isClusterUp) this.execute(socket, type, id, view.getUint32(at + 24, true), frame);
    }
  }

  greet(socket, hello) {
    if (hello.type === "session") {
      socket.address = `${hello.id} ${socket.caller}`;
      return socket.tell(hello);
    }
    if (hello.type !== "hello") return;
    this.visitors.add(hello.session);
    if (!hello.token && !this.admitsGuests) return socket.tell({ type: "refused", why: "A token is needed.", login: true });
    socket.caller = hello.token.split(".")[0];
    socket.address = `${hello.session} ${socket.caller}`;
    this.tellState(socket);
  }

  tellState(socket) {
    const { caller } = socket;
    if (caller === undefined) return;
    socket.tell(this.isClusterUp ? { type: "welcome", cluster: this.cluster, window: 4, frame_bytes_max: 9999, schema, caller, index: this.index, features: ["event guards"] }
      : { type: "lost", why: "", caller });
  }

  execute(socket, type, id, number, frame) {
    assert(socket.address.startsWith(Buffer.from(frame).toString("hex", 8, 24)), "a frame is in another session");
    const replies = this.sessions.get(socket.address);
    const reply = (status, text = "") => {
      const view = new DataView(new Uint8Array([...new Uint8Array(48), ...Buffer.from(text)]).buffer);
      view.setUint32(0, view.byteLength, true);
      view.setUint16(4, type === 5 ? 18 : 17, true);
      view.setBigUint64(24, type === 2 ? 0n : Buffer.from(frame).readBigUInt64LE(24), true);
      view.setUint32(32, ++this.index, true);
      view.setUint16(44, status, true);
      return view.buffer;
    };
    if (type === 5) return socket.deliver(reply(REJECTED, Buffer.from(frame).toString()));
    if (type === 2) {
      const { address } = socket, since = id === 1 ? number : null;
      if (since !== null) this.opens.push(() => this.open(address, since));
      return socket.deliver(reply(this.open(address, since) ? 0 : SESSION_EXPIRED));
    }
    if (!replies) return socket.deliver(reply(SESSION_EXPIRED));
    if (number > replies.length + 1) return socket.deliver(reply(OUT_OF_ORDER));
    replies.floor = Math.max(replies.floor ?? 0, number - Buffer.from(frame).readUInt32LE(32));
    if (number <= replies.floor) return socket.deliver(reply(ANSWER_FORGOTTEN, "the client said that it has this answer"));
    if (number > replies.length) {
      this.note(`call${id - 1} runs as "${socket.caller}"`);
      this.order.push(id - 1);
      this.calls[id - 1].runs.push({ caller: socket.caller, isIntact: Buffer.from(frame).toString().endsWith(`text ${id - 1}`) });
      replies.push(this.canReadReplies ? reply(0) : reply(ANSWER_FORGOTTEN, "the web server cannot decode it"));
    }
    socket.deliver(replies[number - 1]);
  }

  open(address, since) {
    if (this.sessions.has(address)) return true;
    if (since !== null && since < this.evictedIndex) return false;
    this.sessions.set(address, Object.assign([], { openedIndex: since === null ? 0 : ++this.index }));
    return true;
  }

  /** Unlike an expiry, it may come at any moment, and late copies of OPEN may follow. */
  evictSessions() {
    for (const [address, { openedIndex }] of this.sessions) {
      if (openedIndex) this.sessions.delete(address);
      this.evictedIndex = Math.max(this.evictedIndex, openedIndex);
    }
    for (const repeat of this.opens) repeat();
  }

  setServer(isUp) {
    this.isServerUp = isUp;
    if (!isUp) for (const socket of this.sockets) socket.drop();
  }

  setCluster(isUp) {
    if (isUp === this.isClusterUp) return;
    this.isClusterUp = isUp;
    for (const socket of this.sockets) this.tellState(socket);
  }

  step() {
    const at = Math.floor(this.random() * this.tabs.length), tab = this.tabs[at], user = this.pick(["ann", "bob", ""]);
    const isUp = this.random() < 0.65;
    const steps = [
      ...Array(8).fill([`tab ${at} calls call${this.calls.length}`, () => this.calls.length < CALLS_MAX && tab.call()]),
      ...Array(3).fill([`tab ${at} reloads`, () => tab.reload()]),
      // A discarded tab and its duplicate look the same, so only a single tab is discarded.
      [`tab ${at} is discarded`, () => this.tabs.length === 1 && tab.reload(tab.user, true)],
      ...this.hasOneUser ? [] : [
        [`tab ${at} renews as "${user}"`, () => tab.renew(user)],
        [`tab ${at} reloads as "${user}"`, () => tab.reload(user)],
      ],
      [`tab ${at} is duplicated`, () => this.tabs.length < 3 && this.tabs.push(tab.duplicate())],
      [`web server up: ${isUp}`, () => this.setServer(isUp)],
      [`cluster up: ${isUp}`, () => this.setCluster(isUp)],
      [`token service up: ${isUp}`, () => { this.areTokensUp = isUp; }],
      ["connections drop", () => this.sockets.forEach(socket => socket.drop())],
      ["idle sessions expire", () => this.expireSessions()],
      ...Array(2).fill(["sessions are evicted", () => this.evictSessions()]),
      ["the machine sleeps", () => this.sleep()],
    ];
    const [text, action] = this.pick(steps);
    this.note(text);
    action();
  }

  /** It takes an hour without commands, so none that has been opened but not yet used is affected. */
  expireSessions() {
    this.opens = [];
    for (const [address, replies] of this.sessions) if (replies.length) this.sessions.delete(address);
  }

  /** A NAT forgets the connections meanwhile. */
  sleep() {
    this.slept_ms += 2 * 3_600_000;
    this.expireSessions();
    for (const socket of this.sockets) socket.isForgotten = true;
  }

  /** Between its calls, a page sleeps, or its session ends unnoticed. No call fails, and it stays the same visitor. */
  async playIdleHours() {
    const [tab] = this.tabs;
    this.setServer(true);
    this.setCluster(true);
    tab.renew("ann");
    await this.run(5000);
    for (let round = 0; round < 4; round++) {
      for (let count = this.pick([1, 2, 6]); count > 0; count--) tab.call();
      await this.run(10_000);
      if (round === 0) this.visitors = new Set([...this.visitors].slice(-1));
      this.pick([() => this.sleep(), () => this.expireSessions(), () => this.evictSessions()])();
      if (this.random() < 0.3) tab.reload();
    }
    assert.deepEqual(this.order, [...this.calls.keys()]);
    assert(this.calls.every(({ told }) => told.join() === "ran"), "a call has failed");
    assert.equal(this.visitors.size, 1, "the page has become another visitor");
  }

  /** A command is lost on its way, and its session expires. A later call overtakes it only after a reload. */
  async playLostCommand() {
    const [tab] = this.tabs, isReloaded = this.random() < 0.5;
    this.setServer(true);
    this.setCluster(true);
    tab.renew("ann");
    await this.run(5000);
    tab.call();
    await this.run(5000);
    tab.call();
    await this.run(0);
    this.sleep();
    this.setServer(false);
    await this.run(100);
    if (isReloaded) tab.reload();
    tab.call();
    this.setServer(true);
    await this.run(10_000);
    tab.call();
    await this.run(5000);
    const expected = isReloaded ? ["resumed Unknown", "ran"] : ["Unknown", "Disconnected"];
    assert.deepEqual(this.calls.map(({ told }) => told.join()), ["ran", ...expected, "ran"]);
  }

  async play() {
    for (let step = 0; step < STEPS; step++) {
      this.step();
      await this.run(this.pick([0, 0, 3, 10, 40, 300, 1500]));
    }
    this.note("everything heals");
    this.areTokensUp = true;
    this.setServer(true);
    this.setCluster(true);
    for (const tab of this.tabs) if (!tab.user) tab.renew("ann");
    await this.run(35_000);
    for (const tab of this.hasOneUser && !this.hasRivalHeirs ? this.tabs : []) {
      const order = this.order.filter(at => this.calls[at].tab === tab);
      assert.deepEqual(order, [...order].sort((a, b) => a - b), "a tab's calls ran out of order");
    }
  }

  /** A tab is duplicated while it shows another page, and the copy returns to the app after the original has closed. */
  async playOutdatedCopy() {
    const [tab] = this.tabs, call = async count => {
      while (count--) tab.call();
      await this.run(3000);
    };
    this.setServer(true);
    this.setCluster(true);
    tab.renew("ann");
    await call(1);
    tab.page.listeners.pagehide();
    const copy = { ...tab.items };
    tab.page.listeners.pageshow();
    await call(1);
    await call(this.pick([0, 1, 2, 6]));
    tab.items = copy;
    tab.reload(tab.user, true);
    if (this.random() < 0.7) {  // The copy's first command, or its reply, is lost in a failover.
      this.queue = [];
      await call(1);
      const [request] = this.queue;
      if (this.random() < 0.5) this.execute({ ...[...this.sockets].at(-1), deliver() {} }, ...request);
      this.queue = null;
      this.setCluster(false);
      this.setCluster(true);
    }
    await call(this.pick([2, 3, 6]));
    this.canReadReplies = false;
    await call(1);
    assert.deepEqual(this.order, [...this.calls.keys()]);
  }

  /** A tab leaves the app and returns, several times, with calls at every stage. If `isDuplicated`, it may return as a
   *  copy from any earlier departure. No call vanishes or runs twice, and without copies none fails. */
  async playReturns() {
    const [tab] = this.tabs, copies = [], isDuplicated = this.random() < 0.8;
    const call = async (count, duration_ms = 5000) => {
      this.note(`${count} calls from call${this.calls.length} on`);
      while (count--) tab.call();
      await this.run(duration_ms);
    };
    const reload = () => {
      tab.page.listeners.pagehide();
      this.note(`the tab reloads, and leaves copy ${copies.length}`);
      copies.push({ ...tab.items });
      tab.reload();
    };
    const interruptions = {
      "before the welcome": () => this.setServer(false),
      "without a leader": async () => { await this.run(5000); this.setCluster(false); },
      "that get lost": () => { this.queue = []; },
      "whose replies get lost": async () => { await this.run(5000); for (const socket of this.sockets) socket.deliver = () => {}; },
    };
    const heal = () => {
      this.queue = null;
      this.setServer(true);
      this.setCluster(true);
    };
    this.rotatesTokens = false;  // Or a call before the welcome could be another user's.
    heal();
    tab.renew("ann");
    await call(1);
    reload();
    for (let round = 0; round < 4; round++) {
      for (let reloads = this.pick([0, 1, 2]); reloads > 0; reloads--) {
        const [text, interrupt] = this.pick(Object.entries(interruptions));
        this.note(`calls ${text}`);
        await interrupt();
        await this.run(100);
        await call(this.pick([1, 2]), 500);
        reload();
        heal();
      }
      await call(this.pick([0, 1, 2]));
      await call(this.pick([0, 1]));
      if (isDuplicated) {
        tab.items = { ...this.pick(copies) };
        this.note("a copy takes over");
      }
      tab.reload(tab.user, isDuplicated);
    }
    await call(1);
    assert.deepEqual(this.calls.at(-1).told, ["ran"]);
    if (!isDuplicated) assert.deepEqual(this.order, [...this.calls.keys()]);
    if (!isDuplicated) assert(this.calls.every(({ told }) => told.join().endsWith("ran")), "a call has failed");
  }

  /** The only tab has an open session, and from now on its requests wait at the leader. */
  async overload() {
    const [tab] = this.tabs;
    this.setServer(true);
    this.setCluster(true);
    tab.renew("ann");
    tab.call();
    await this.run(5000);
    this.queue = [];
    return tab;
  }

  /** A query outlasts its page, and its answer reaches the next page of that session. */
  async playReloadUnderOverload() {
    const tab = await this.overload();
    let answer = "";
    tab.app.Room("hall").query("echo", { text: "before" });
    await this.run(100);
    tab.reload();
    tab.app.Room("hall").query("echo", { text: "after" }).catch(error => { answer = error.message; });
    await this.run(1000);
    assert.equal(this.queue.length, 2);
    for (const request of this.queue) this.execute([...this.sockets].at(-1), ...request);
    await this.run(100);
    assert.match(answer, /after$/);
  }

  /** A web server that the page has left passes on a frame that it held back, and so gets the page's next reply. */
  async playMisroutedReply() {
    const tab = await this.overload(), socket = [...this.sockets].at(-1);
    tab.call();
    socket.tell({ type: "behind", behind: true });
    await this.run(60_000);
    assert.equal(this.queue.length, 1, "a page that is told to wait has added to the overload");
    this.execute({ ...socket, deliver() {} }, ...this.queue[0]);
    this.queue = null;
    socket.tell({ type: "behind", behind: false });
    await this.run(60_000);
    assert.deepEqual(this.calls[1].told, ["ran"]);
  }

  /** A tab is duplicated with an unsent command. The original runs it and is evicted, and then the copy takes over. */
  async playEvictedCopy() {
    const [tab] = this.tabs;
    this.setServer(true);
    this.setCluster(true);
    tab.renew("ann");
    await this.run(5000);
    if (this.random() < 0.5) tab.call();
    await this.run(5000);
    this.setCluster(false);
    await this.run(100);
    tab.call();
    await this.run(100);
    const copy = { ...tab.items };
    this.setCluster(true);
    await this.run(5000);
    this.evictSessions();
    tab.items = copy;
    tab.reload(tab.user, true);
    tab.call();
    await this.run(10_000);
    assert.deepEqual(this.calls.slice(-2).map(({ told }) => told.join()), ["ran,resumed Unknown", "ran"]);
  }

  /** A login ends during an outage, and some user logs in later. Reloads and an idle hour may come in between. */
  async playEndedLogin() {
    const [tab] = this.tabs, next = this.pick(["ann", "ann", "bob"]);
    const after = async (text, action) => {
      this.note(text);
      action();
      await this.run(5000);
    };
    const maybe = (text, action) => this.random() < 0.4 && after(text, action);
    const maybeReload = () => maybe("the tab reloads", () => tab.reload(tab.user, this.random() < 0.3));
    this.hasOneUser = false;
    this.setServer(true);
    this.setCluster(true);
    await after("ann logs in", () => tab.renew("ann"));
    await after("she calls", () => tab.call());
    await after("the web server goes down", () => this.setServer(false));
    await after("she calls twice", () => { tab.call(); tab.call(); });
    const beforeReload = tab.page;
    await after("her login ends", () => { tab.hasExpired = true; });
    await maybeReload();
    // Without the option, commands from before a reload outlast a refusal too.
    const isKept = this.waitsForLogin || (tab.page !== beforeReload && !this.admitsGuests);
    await after("the web server is back", () => this.setServer(true));
    assert.deepEqual(tab.app.pending, [], "a command is shown while its author is logged out");
    assert.equal("beforeunload" in tab.page.listeners, this.waitsForLogin, "the warning");
    await maybeReload();
    await maybe("idle sessions expire", () => this.expireSessions());
    await maybeReload();
    await after(`${next} logs in`, () => tab.renew(next));
    await after(`${next} calls`, () => tab.call());
    assert.deepEqual(this.order, isKept && next === "ann" ? [0, 1, 2, 3] : [0, 3]);
    assert(this.calls.every(({ told }) => !told.join().includes("Unknown")), "an unsent call has an unknown outcome");
  }

  /** A page calls right after its user has logged out. No later login can claim that command. */
  async playCallAfterLogout() {
    const [tab] = this.tabs;
    this.hasOneUser = false;
    this.setServer(true);
    this.setCluster(true);
    tab.renew("ann");
    await this.run(5000);
    tab.renew("");
    tab.call();
    await this.run(5000);
  }

  /** The cluster is restored while one command is on its way and another is unsent. A reload may come in between. */
  async playRestore() {
    const [tab] = this.tabs;
    this.hasOneUser = false;
    this.setServer(true);
    this.setCluster(true);
    tab.renew("ann");
    await this.run(5000);
    tab.call();
    await this.run(5000);
    tab.call();
    await this.run(0);
    this.setServer(false);
    await this.run(100);
    tab.call();
    await this.run(100);
    if (this.random() < 0.5) tab.reload();
    this.cluster = "c2";
    this.sessions.clear();
    this.setServer(true);
    await this.run(5000);
    tab.call();
    await this.run(5000);
    assert.deepEqual(this.calls.map(({ told }) => told.join().replace("resumed ", "")), ["ran", "Unknown", "Disconnected", "ran"]);
  }

  /** A page that has never been welcomed knows no cluster, so a restore does not fail its command. */
  async playRestoreBeforeWelcome() {
    const [tab] = this.tabs;
    this.hasOneUser = false;
    this.setServer(true);
    this.setCluster(false);
    tab.renew("ann");
    await this.run(5000);
    tab.call();
    await this.run(5000);
    this.cluster = "c2";
    this.setCluster(true);
    await this.run(5000);
    assert.deepEqual(this.calls.map(({ told }) => told.join()), ["ran"]);
  }

  check(totals) {
    for (const [at, { runs, told, owners }] of this.calls.entries()) {
      const outcome = told.at(-1) ?? "untold";
      assert(runs.length <= 1, `call${at} ran twice`);
      assert(told.length > 0, `nobody was told about call${at}`);
      assert(runs.every(({ isIntact }) => isIntact), `call${at} has other values`);
      assert(runs.every(({ caller }) => !owners || owners.includes(caller)), `call${at} ran as another user`);
      if (told.some(name => name.endsWith("ran"))) assert(runs.length, `call${at} has not run`);
      if (told.some(name => /CallerChanged|Disconnected/.test(name))) assert(!runs.length, `call${at} was dropped, and ran`);
      const isAfterUnknown = this.calls.slice(0, at + 1).some(call => call.told.some(name => name.endsWith("Unknown")));
      const hasReason = isAfterUnknown && /Unknown|Disconnected/.test(outcome);
      if (this.hasOneUser) assert(runs.length || hasReason, `call${at} was dropped without a reason`);
      totals[outcome] = (totals[outcome] ?? 0) + 1;
    }
  }
}

class Tab {
  /** `named`: the last caller whom a web server has named to it; null once the page has changed its user. */
  constructor(world, items, user, named) {
    Object.assign(this, { world, items, user, named });
    this.open();
  }

  open() {
    const tab = this, { world } = this, page = this.page = { isAlive: true, token: "", listeners: {} };
    const after = (action, delay_ms, ...values) => world.after(delay_ms, () => page.isAlive && action(...values));
    const every = (action, interval_ms) => after(() => { action(); every(action, interval_ms); }, interval_ms);
    const storage = new Proxy({
      getItem: name => tab.items[name] ?? null,
      setItem: (name, item) => { if (page.isAlive) tab.items[name] = item; },
      removeItem: name => { if (page.isAlive) delete tab.items[name]; },
    }, { ownKeys: () => Object.keys(tab.items), getOwnPropertyDescriptor: () => ({ enumerable: true, configurable: true }) });
    const grant = requests => requests[0] && world.after(1, requests[0].grant);
    const release = (requests, request) => {
      const at = requests.indexOf(request);
      if (at >= 0) requests.splice(at, 1);
      if (at === 0) grant(requests);
    };
    page.unlock = () => world.locks.forEach(requests => requests.filter(each => each.page === page).forEach(each => release(requests, each)));
    const request = (name, { signal }, hold) => new Promise((_, reject) => {
      const requests = world.locks.get(name) ?? [], own = { page, grant: () => page.isAlive && hold().then(() => release(requests, own)) };
      world.locks.set(name, requests);
      if (requests.push(own) === 1) grant(requests);
      after(() => requests.indexOf(own) > 0 && (release(requests, own), reject(new Error("timeout"))), signal);
    });

    class Socket {
      static CONNECTING = 0;
      static OPEN = 1;
      readyState = 0;
      sent_ms = [0, 0];

      constructor() {
        this.travel(0, () => {
          if (!world.isServerUp) return this.drop();
          world.sockets.add(this);
          this.readyState = 1;
          if (page.isAlive) this.onopen();
        });
      }

      /** Each direction keeps its order. */
      travel(direction, action) {
        this.sent_ms[direction] = Math.max(this.sent_ms[direction], world.now_ms + 20 * world.random());
        world.after(this.sent_ms[direction] - world.now_ms, () => this.isDropped || action());
      }

      send(message) { if (page.isAlive) this.travel(0, () => world.receive(this, message)); }
      deliver(data) { this.travel(1, () => page.isAlive && this.readyState === 1 && this.onmessage({ data })); }
      close() { this.readyState = 3; world.sockets.delete(this); }

      tell(message) {
        this.travel(1, () => {
          if (!page.isAlive || this.readyState !== 1) return;
          if ("caller" in message) tab.named = message.caller;
          this.onmessage({ data: JSON.stringify(message) });
        });
      }

      drop() {
        this.isDropped = true;
        this.close();
        after(() => this.onclose(), 5);
      }
    }

    const document = { addEventListener() {} }, reportError = error => { throw error; };
    const addEventListener = (name, listener) => { page.listeners[name] = listener; };
    const removeEventListener = name => { delete page.listeners[name]; };
    const query = async () => ({ held: [...world.locks].filter(([, requests]) => requests.length).map(([name]) => ({ name })) });
    const math = Object.create(Math, { random: { value: () => world.random() } });
    const connect = load({ document, reportError, addEventListener, removeEventListener }, document, { locks: { request, query } }, storage, Socket, { timeout: ms => ms },
      { now: () => world.now_ms + world.slept_ms, [Symbol.hasInstance]: () => false }, math, after, timer => world.timers.delete(timer), every, () => {});
    this.app = connect({
      url: "ws://model",
      waitForLogin: world.waitsForLogin,
      token: () => {
        if (!world.areTokensUp) throw new Error("the token service is down");
        if (this.hasExpired) return null;
        return page.token = this.user && `${this.user}.${world.rotatesTokens ? world.random() : 0}`;
      },
      resumed: (name, _, error, call) => {
        if (!page.isAlive) return;
        const at = Number(name.slice("call".length));
        if (!error) assert.deepEqual(call, { actor: "Room", key: "hall", name, fields: { text: `text ${at}` } });
        if (call) this.checkOwner(call);
        this.tell(at, `resumed ${error?.name ?? "ran"}`);
      },
    });
  }

  /** They are numbered as in the description of `Outbox`. */
  checkInvariants() {
    const [{ outbox, identified }] = this.app[Symbol.for("leftfold.address")];
    const { waiting, unnumbered, inherited, session, store } = outbox;
    const numbers = [...waiting.keys()];
    const stored = JSON.parse(this.items[store.name]);
    const storedNames = [...stored.waiting, ...stored.unnumbered].map(({ name }) => name);
    assert(numbers.every((number, at) => number < (numbers[at + 1] ?? session.last + 1)), "invariant 1");
    assert(unnumbered.every(({ sent }) => sent === 0), "invariant 2");
    assert(!identified || unnumbered.every(command => !outbox.isOfCurrentUser(command)), "invariant 3");
    assert(!inherited || waiting.size === 0, "invariant 4");
    assert([...waiting.values(), ...unnumbered].every(({ name }) => storedNames.includes(name)), "invariant 5");
    assert(stored.waiting.every(({ number, isUnsent }) => !isUnsent || !waiting.get(number)?.sent), "invariant 6");
    for (const call of this.app.pending) if (identified) this.checkOwner(call);
    if (identified) assert.equal(this.app.pending.length, waiting.size, "a command is not shown as pending");
    if (!this.app.isLoggedOut) assert.equal("beforeunload" in this.page.listeners, waiting.size + unnumbered.length > 0, "the warning");
  }

  checkOwner({ name }) {
    const { owners } = this.world.calls[Number(name.slice("call".length))];
    assert(!owners || owners.includes(this.user), `another user can read ${name}`);
  }

  tell(at, outcome) {
    this.world.note(`call${at}: ${outcome}`);
    this.world.calls[at].told.push(outcome);
  }

  /** Until the page has a token, a command is the last user's, or the first login's if there was none. */
  call() {
    const { world, page } = this, at = world.calls.length, form = { text: `text ${at}` };
    const owners = page.token ? [this.user] : this.named === "" ? null : [this.user, this.named];
    world.calls.push({ runs: [], told: [], owners, tab: this });
    this.app.Room("hall").ask(`call${at}`, form).then(() => "ran", error => error.name).then(outcome => page.isAlive && this.tell(at, outcome));
    form.text = "";
  }

  renew(user) {
    Object.assign(this, { user, named: null, hasExpired: false });
    this.page.token = "";
    this.app.renew();
  }

  reload(user = this.user, isDiscarded = false) {
    if (!isDiscarded) this.page.listeners.pagehide();
    this.wasDiscarded ||= isDiscarded;
    this.page.isAlive = false;
    this.page.unlock();
    this.user = user;
    this.open();
  }

  duplicate() {
    const [{ outbox }] = this.app[Symbol.for("leftfold.address")];
    if (this.wasDiscarded && outbox.inherited) this.world.hasRivalHeirs = true;
    return new Tab(this.world, { ...this.items }, this.user, this.named);
  }
}

const STORIES = ["playEndedLogin", "playCallAfterLogout", "playRestore", "playIdleHours", "playLostCommand", "playEvictedCopy"];
const SIMPLE_STORIES = [  // They need fewer seeds.
  "playOutdatedCopy", "playReturns", "playReloadUnderOverload", "playMisroutedReply", "playRestoreBeforeWelcome",
];
const totals = {};
for (let seed = Number(firstSeed); seed < Number(firstSeed) + Number(count); seed++) {
  let world = new World(seed);
  try {
    await world.play();
    world.check(totals);
    for (const story of seed % 7 ? STORIES : [...STORIES, ...SIMPLE_STORIES]) {
      world = new World(seed);
      await world[story]();
      world.check(totals);
    }
  } catch (error) {
    console.error(`${world.history.join("\n")}\nseed ${seed}: ${error.stack}`);
    process.exit(1);
  }
}
console.log(JSON.stringify(totals));
