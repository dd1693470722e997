/** What outlasts a page's connections: its outbox, which survives a reload, and its commands for leaving.
 *
 * Guarantees: a command keeps the values that it was called with, is sent only as the user who issued it, and either
 * keeps its number until it is answered or fails with the reason. leftfold.js does the sending.
 *
 * A duplicated tab gets a copy of what is stored, so stored commands belong to the page that holds their lock, and a
 * page notes which locks it leaves to its successor. Without locks (on http, except for localhost) nothing is stored.
 */

import { LeftfoldError, copyOf, guarded, hex, pack, unhex, unpack } from "./leftfold-values.js";

const LOCK_MS = 3_000;          // how long the page before a reload may take to unload
const RELOAD_MS = 1_000;        // how long another tab may take to get its lock back
const WAITING_MAX = 100_000;

/** Workers and Node.js may have locks, but no page that is reloaded. */
const storable = () => Boolean(globalThis.document && navigator.locks);
const randomId = () => hex(crypto.getRandomValues(new Uint8Array(16)));
const emptySession = () => ({ id: randomId(), opened: false, last: 0, at: [0, 0] });
const unknown = reason => new LeftfoldError("Unknown", `${reason}: this command may or may not have run`);
const callerChanged = () => new LeftfoldError("CallerChanged", "the login changed before this command was sent");

/** A string that is the same for the same message to the same actor. */
export const nameOf = (actor, key, message) => JSON.stringify([actor, [key].flat().map(String), message]);

/** A Web Lock that this page holds until `release`, or null if another page has it. */
function lock(session, timeout_ms) {
  return new Promise(settled => {
    const options = { signal: AbortSignal.timeout(timeout_ms) };
    navigator.locks.request(`leftfold ${session}`, options, () => new Promise(release => settled(release)))
      .catch(() => settled(null));
  });
}

/** An item of sessionStorage, and the locks of what is in it. Each open connection of the page has its own. */
class Store {
  static names = new Set(); // the items of the open connections
  releases = [];
  closed = false;

  constructor(url) {
    this.name = this.firstName = `leftfold ${url}`;
    for (let count = 1; Store.names.has(this.name); count++) this.name = `${this.firstName} ${count}`;
    Store.names.add(this.name);
  }

  get isActive() { return !this.closed && storable(); }

  /** The item of the page before the reload, or of a connection that was closed; else null. */
  read() {
    try {
      return this.isActive ? JSON.parse(sessionStorage.getItem(this.name) ?? this.adopt()) : null;
    } catch {
      return null;
    }
  }

  /** Take over an item that no connection has, since the page before may have had more of them open. */
  adopt() {
    const name = Object.keys(sessionStorage).sort()
      .find(name => name.startsWith(`${this.firstName} `) && !Store.names.has(name));
    if (!name) return null;
    const item = sessionStorage.getItem(name);
    sessionStorage.removeItem(name);
    sessionStorage.setItem(this.name, item);
    return item;
  }

  /** Whether the page has got this lock. It keeps it until `close`, since a duplicated tab may be waiting for it. */
  async hold(id) {
    const release = this.isActive && await lock(id, LOCK_MS);
    if (release && this.closed) release();
    else if (release) this.releases.push(release);
    return Boolean(release);
  }

  /** Whether the page that had this lock has ended without a word, as when a phone discards its tab. */
  async isAbandoned(id) {
    const isFree = () => navigator.locks.query().then(({ held }) => held.every(({ name }) => name !== `leftfold ${id}`), () => false);
    return await isFree() && await new Promise(done => setTimeout(done, RELOAD_MS)).then(isFree);
  }

  /** Whether there was room. If not, no item is better than an outdated one. */
  write(item) {
    try {
      sessionStorage.setItem(this.name, JSON.stringify(item));
      return true;
    } catch {
      this.remove();
      return false;
    }
  }

  remove() {
    try {
      sessionStorage.removeItem(this.name);
    } catch { /* Storage may be disabled. */ }
  }

  close() {
    this.closed = true;
    for (const release of this.releases.splice(0)) release();
    Store.names.delete(this.name);
  }
}

/** Tells tokens apart without storing them: FNV-1a. */
function digestOf(token) {
  let digest = 0xcbf29ce484222325n;
  for (const character of String(token)) digest = BigInt.asUintN(64, (digest ^ BigInt(character.codePointAt(0))) * 0x100000001b3n);
  return token ? digest.toString(16) : "";
}

/** Whether a command that was issued under one login may be sent under another, which a web server has named.
 *
 * A login is what the page knows of its user: the `caller`, once a web server has named it; the digest of the `token`,
 * once there is one; and the `previous` caller of this tab, which is "" if there was none, and null if the page has
 * changed its user since.
 */
function isSameUser(login, current) {
  if (login === current) return true;
  if (login.caller !== undefined) return login.caller === current.caller;
  if (!login.token) return login.previous === "" || login.previous === current.caller;
  // With a shared secret as the token, a cookie may tell users apart.
  return login.token === current.token && (!login.previous || login.previous === current.caller);
}

/** A page's commands, from their call to their reply. A command is { type, actor, key, name, fields, login, resolve,
 *  reject }. Once the caller and the schema are known, it is encoded and gets the session's next number. */
export class Outbox {
  numbered = new Map();         // by number, in order
  waiting = [];                 // those after them, with packed keys and fields
  isLeaving = false;
  next = 1;                     // the next number to send on this connection

  constructor(client, url, types) {
    this.client = client;
    this.types = types;
    this.store = new Store(url);
    this.saved = this.store.read();  // until it is known whether it belongs to this page
    this.login = { previous: this.saved?.previous === undefined ? this.saved?.caller ?? "" : this.saved.previous };
    this.beginSession();
    this.save();
  }

  /** `at` is the log position of the last reply. */
  beginSession(caller) {
    this.session = { ...emptySession(), caller };
    this.store.hold(this.session.id);
  }

  // Storing

  /** Continue with what the page before has left, unless that page is still open. */
  async resume() {
    if (!this.saved) return;
    const { id, caller, opened, last, at, cluster, waiting = [], unnumbered = [], lost = [], left = [id] } = this.saved;
    const holders = [...new Set([id, ...unnumbered.map(({ holder }) => holder)])];
    const hasCommands = waiting.length + unnumbered.length > 0;
    const areHeld = await Promise.all(holders.map(async holder =>
      (left.includes(holder) || (hasCommands && await this.store.isAbandoned(holder))) && this.store.hold(holder)));
    if (this.store.closed) return;
    this.saved = null;
    if (areHeld[0]) {
      this.session = { id, caller, opened, last, at, cluster };
      for (const command of waiting) {
        this.numbered.set(command.number, this.resumed({ ...command, key: unhex(command.key), body: unhex(command.body), sent: 1 }));
      }
      for (const name of lost) this.resumed({ name }).reject(unknown("the page had no room to store its commands"));
    }
    // A tab that has continued the session has also taken over the commands of the pages in between.
    const own = unnumbered.filter(({ holder }) => areHeld[holders.indexOf(holder)] && (areHeld[0] || left.includes(holder)));
    this.waiting = [...own.map(command => this.resumed({ ...command, sent: 0 })), ...this.waiting];
    this.save();
  }

  /** The promise of a stored command is gone, so the `resumed` option gets its outcome. */
  resumed(stored) {
    const { client } = this, command = { type: this.types.COMMAND, ...stored, isResumed: true };
    const tell = (reply, error) => {
      // The page before has seen the reply that the cluster has forgotten.
      if (command.type !== this.types.COMMAND || error?.name === "AnswerForgotten") return;
      const name = command.name ?? client.schema?.messages[command.id]?.name;
      if (client.options.resumed) guarded(() => client.options.resumed(name, reply, error));
      else if (error) console.warn(`${name}, which was called before the page was reloaded, has failed: ${error}`);
    };
    new Promise((resolve, reject) => Object.assign(command, { resolve, reject })).then(reply => tell(reply, null), error => tell(null, error));
    return command;
  }

  /** The item has the names that older scripts read: `waiting` is for the numbered commands. */
  save() {
    const { store, saved, session, login } = this;
    if (!store.isActive) return;
    const previous = login.caller ?? login.previous;
    const unnumbered = [...saved?.unnumbered ?? [], ...this.waiting.map(({ type, actor, key, name, fields, login }) =>
      ({ type, actor, key, name, fields, login, holder: session.id }))];
    const waiting = saved?.waiting ?? [...this.numbered.values()].map(({ number, type, name, id, version, key, body }) =>
      ({ number, type, name, id, version, key: hex(key), body: hex(body) }));
    const left = this.isLeaving ? [session.id, ...saved ? saved.left ?? [saved.id] : []] : [];
    if (store.write({ ...saved ?? session, previous, waiting, unnumbered, left })) return;
    const lost = [...waiting, ...unnumbered].filter(({ type }) => type === this.types.COMMAND).map(({ name }) => name);
    store.write({ ...emptySession(), previous, waiting: [], lost });
  }

  /** The page is about to unload, or is back from the browser's cache. */
  setLeaving(isLeaving) {
    this.isLeaving = isLeaving;
    this.save();
  }

  /** Unanswered commands stay stored, for the page's next connection. */
  close() {
    this.setLeaving(true);
    if (!this.saved && this.numbered.size + this.waiting.length === 0) this.store.remove();
    this.store.close();
  }

  // Whose commands they are

  /** The page connects with this token. Unless a web server has named the user of the last one, it may be another's. */
  useToken(token) {
    const digest = digestOf(token), { login } = this;
    if (login.caller === undefined && (login.token ?? digest) !== digest) this.login = { previous: null };
    this.login.token = digest;
    this.save();
  }

  /** Whether commands wait for a web server to say whose token they were issued under. */
  get needsToken() {
    const { login } = this;
    return login.caller === undefined && Boolean(login.token) && this.waiting.some(command => command.login === login);
  }

  /** A web server has named the caller. */
  useCaller(caller) {
    const { login } = this;
    if (login.caller !== undefined && login.caller !== caller) this.login = { token: login.token, previous: null };
    this.login.caller = caller;
    this.save();
  }

  /** The user has changed, or may have. A cookie may have named the one before, unless tokens come from a function. */
  endLogin() {
    const { login } = this;
    this.login = { previous: null };
    if (login.caller === undefined && (login.token === undefined || typeof this.client.options.token !== "function")) {
      this.dropWaiting(command => command.login === login, callerChanged());
    }
    this.save();
  }

  /** Whether the session is another user's. An older script has stored no caller; if it has opened the session, the
   *  cluster knows its owner. */
  isOfAnother(caller) {
    const { session } = this;
    if (caller === undefined) return false;
    if (session.caller === undefined) return caller !== "" && !session.opened && this.numbered.size > 0;
    return session.caller !== caller;
  }

  // Their way

  /** Raises what is wrong with it. */
  add(command) {
    command.login ??= this.login;
    command.sent = 0;
    if (this.client.identified) return this.encode(command);
    if (this.waiting.length >= WAITING_MAX) throw new LeftfoldError("TooManyRequests", `${WAITING_MAX} commands wait for a connection`);
    this.waiting.push(Object.assign(command, { key: pack(command.key), fields: pack(command.fields) }));
  }

  /** The caller and the schema are known. */
  encodeWaiting() {
    for (const command of this.waiting.splice(0)) {
      try {
        this.encode(Object.assign(command, { key: unpack(command.key), fields: unpack(command.fields) }));
      } catch (error) {
        command.reject(error);
      }
    }
  }

  encode(command) {
    if (!isSameUser(command.login, this.login)) throw callerChanged();
    this.number(Object.assign(command, this.client.encodeCommand(command)));
  }

  number(command) {
    command.number = ++this.session.last;
    this.numbered.set(command.number, command);
  }

  /** All commands up to this one are answered. */
  get answered() {
    return (this.numbered.keys().next().value ?? this.session.last + 1) - 1;
  }

  /** The commands to send now, which count as sent. */
  takeSendable(window) {
    const last = Math.min(this.answered + window, this.session.last), commands = [];
    for (this.next = Math.max(this.next, this.answered + 1); this.next <= last; this.next++) {
      const command = this.numbered.get(this.next);
      if (command) commands.push(Object.assign(command, { sent: command.sent + 1 }));
    }
    return commands;
  }

  dropWaiting(isDropped, error) {
    for (const command of this.waiting) if (isDropped(command)) command.reject(error);
    this.waiting = this.waiting.filter(command => !isDropped(command));
  }

  /** The page's calls fail. Commands that were sent, or stored by the page before, stay for their user's next login. */
  disconnect(reason) {
    const error = new LeftfoldError("Disconnected", reason);
    this.dropWaiting(({ isResumed }) => !isResumed, error);
    for (const { number, sent, isResumed, reject } of [...this.numbered.values()].reverse()) {
      // The session may continue later, so its numbers must have no gap.
      const isDropped = !sent && number === this.session.last;
      if (isDropped || !isResumed) reject(isDropped ? error : unknown(reason));
      if (isDropped) this.numbered.delete(this.session.last--);
    }
    this.save();
  }

  /** Continue in a new session. `failure(command)` is the error of a command that cannot move there. */
  replaceSession(failure, caller = this.session.caller) {
    const commands = [...this.numbered.values()], { cluster } = this.session;
    this.numbered.clear();
    this.beginSession(caller);
    this.session.cluster = cluster;
    for (const command of commands) {
      const error = failure(command);
      if (error) command.reject(error);
      else this.number(Object.assign(command, { sent: 0 }));
    }
    this.save();
  }

  /** The session is gone. A command that was sent once, just now, has not run; the outcome of one that was sent earlier
   *  is unknown. With `all`, that of each is. */
  expire(reason, all) {
    this.replaceSession(({ isResumed, sent }) => (all || isResumed || sent > 1) && unknown(reason));
  }

  changeCaller(caller) {
    this.replaceSession(({ sent }) => (sent ? unknown("another user has logged in") : callerChanged()), caller);
  }

  /** The cluster has not opened the session. */
  refuse(error) {
    for (const { reject } of this.numbered.values()) reject(error);
    this.numbered.clear();
    this.session.last = 0;
    this.next = 1;
  }
}

/** Reconciles a page's calls of `onLeave` and `presence` with the cluster, which keeps one command for each actor and
 *  name: that of the newest call that is still in effect. */
export class Leaving {
  registrations = new Set();    // of onLeave, oldest first: { name, fields, login }
  places = new Map();           // of presence, by name: { actor, key, calls, entered }
  page = randomId();

  constructor(client, types) {
    this.client = client;
    this.types = types;
  }

  async onLeave(actor, key, command, fields) {
    const { client, types, registrations } = this, { login } = client.outbox;
    const own = { name: nameOf(actor, key, command), fields: copyOf(fields), login }, ownKey = copyOf(key);
    const send = (type, { fields }) => client.ask({ type, actor, key: ownKey, name: command, fields, login });
    const newest = () => [...registrations].findLast(other => other.name === own.name && isSameUser(other.login, login));
    registrations.add(own);
    try {
      await send(types.WILL, own);
    } catch (error) {
      registrations.delete(own);
      throw error;
    }
    return async () => {
      client.requireConnection();
      const wasInEffect = newest() === own;
      registrations.delete(own);
      if (!wasInEffect) return;
      const previous = newest();
      // The next user cannot cancel it, and need not hear of that.
      await send(previous ? types.WILL : types.CANCEL_WILL, previous ?? own).catch(error => {
        if (error.name !== "CallerChanged") throw error;
      });
    };
  }

  /** `call`: { enter, leave, enterFields, leaveFields, entering, fail }. Returns the function that ends it. */
  presence(actor, key, { enterFields, leaveFields, ...options }) {
    const call = { ...options, enterFields: copyOf(enterFields), leaveFields: copyOf(leaveFields) };
    const name = nameOf(actor, key, call.leave);
    if (!this.places.has(name)) this.places.set(name, { actor, key: copyOf(key), calls: [], entered: null });
    const place = this.places.get(name);
    place.calls.push(call);
    this.reconcileSoon();
    return () => {
      place.calls = place.calls.filter(other => other !== call);
      this.reconcileSoon();
    };
  }

  /** Nobody reports the old page as connected any more, so its user leaves unless this one enters again. */
  forgetCaller() {
    this.page = randomId();
    for (const place of this.places.values()) {
      this.endAttempt(place);
      place.entered = null;
    }
  }

  /** The page was out of touch with the cluster, perhaps for longer than the grace period. */
  enterAgain() {
    for (const place of this.places.values()) place.isStale = true;
    this.reconcile();
  }

  /** Not at once, so that an effect which React runs twice enters once. */
  reconcileSoon() { queueMicrotask(() => this.reconcile()); }

  reconcile() {
    const { client } = this;
    for (const [name, place] of this.places) {
      const call = place.calls.at(-1);
      if (!call) {
        this.places.delete(name);
        this.endAttempt(place);
        this.leave(place);
      } else if (client.ready && client.identified && (call !== place.entered || place.isStale)) {
        this.enter(place, call);
      }
    }
  }

  /** `isRetry`: the guard has just admitted the user, who was refused before. */
  async enter(place, call, isRetry = false) {
    const { client, types } = this, { actor, key } = place;
    const send = (type, name, fields) => client.ask({ type, actor, key, name, fields });
    const register = () => send(types.PRESENT, call.leave, call.leaveFields);
    const isMarked = client.routes.get(`command ${actor} ${call.leave}`)?.[1].leaves;
    this.endAttempt(place);
    const attempt = {};
    Object.assign(place, { entered: call, isStale: false, hasLeft: false, attempt });
    if (call.entering) guarded(call.entering);
    // In this order, a page that dies in between leaves nobody behind. Entering may be what gives the user access, so
    // the cluster checks again afterwards whether a marked command may pass its guard.
    const sent = [register(), send(types.COMMAND, call.enter, call.enterFields), isMarked && register()];
    const error = await Promise.all(sent).then(() => null, error => error);
    const isRepeated = ["Disconnected", "Unknown", "CallerChanged"].includes(error?.name);
    if (error && !isRepeated && place.calls.includes(call)) call.fail(error);
    if (place.attempt !== attempt) return;
    if (error?.name === "Forbidden") this.awaitAccess(place, call, isMarked, isRetry);
    else if (!error && isMarked) {
      this.watch(place, call, isAllowed => {
        if (isAllowed) return;
        this.awaitAccess(place, call, isMarked, false);
        call.fail(new LeftfoldError("Forbidden", `this caller is no longer allowed to call ${call.enter} here`));
      });
    }
  }

  /** Enter once the guard admits the user. After a retry it must refuse first, or else something else is in the way. */
  awaitAccess(place, call, isMarked, isRetry) {
    let mayRetry = !isRetry;
    if (isMarked) this.leave(place);
    this.watch(place, call, isAllowed => {
      if (isAllowed && mayRetry) this.enter(place, call, true);
      mayRetry ||= !isAllowed;
    });
  }

  watch(place, call, tell) {
    place.stopWatching?.();
    place.stopWatching = this.client.watchAccess(place.actor, place.key, call.enter, tell);
  }

  endAttempt(place) {
    place.stopWatching?.();
    place.attempt = place.stopWatching = null;
  }

  /** If this fails, the command still runs when the page is gone. */
  leave(place) {
    const { actor, key, entered } = place;
    if (!entered || place.hasLeft) return;
    place.hasLeft = true;
    this.client.ask({ type: this.types.ABSENT, actor, key, name: entered.leave, fields: entered.leaveFields }).catch(() => {});
  }
}
