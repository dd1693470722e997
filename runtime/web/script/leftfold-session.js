/** What outlasts a page's connections: its session and its outbox, which also survive a reload.
 *
 * Guarantees: a command keeps the values that it was called with, is sent only as the user who issued it, and either
 * keeps its number until it is answered or fails with the reason. leftfold-requests.js does the sending.
 */

import { TYPE } from "./leftfold-frames.js";
import { Store } from "./leftfold-storage.js";
import { LeftfoldError, guarded, hex, pack, unhex, unpack } from "./leftfold-values.js";

const WAITING_MAX = 100_000;

export const randomId = () => hex(crypto.getRandomValues(new Uint8Array(16)));
const emptySession = () => ({ id: randomId(), opened: false, last: 0, at: [0, 0] });
const unknown = reason => new LeftfoldError("Unknown", `${reason}: this command may or may not have run`);
const callerChanged = () => new LeftfoldError("CallerChanged", "the login changed before this command was sent");

/** A string that is the same for the same message to the same actor. */
export const nameOf = (actor, key, message) => JSON.stringify([actor, [key].flat().map(String), message]);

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
export function isSameUser(login, current) {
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

  constructor(client, url) {
    this.client = client;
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
    const { client } = this, command = { type: TYPE.COMMAND, ...stored, isResumed: true };
    const tell = (reply, error) => {
      // The page before has seen the reply that the cluster has forgotten.
      if (command.type !== TYPE.COMMAND || error?.name === "AnswerForgotten") return;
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
    const lost = [...waiting, ...unnumbered].filter(({ type }) => type === TYPE.COMMAND).map(({ name }) => name);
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
    this.number(Object.assign(command, this.client.requests.encodeCommand(command)));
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
