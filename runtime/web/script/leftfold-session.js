/** What outlasts a page's connections: its session and its outbox, which also survive a reload.
 *
 * Guarantees: a command keeps the values that it was called with, is sent only as the user who issued it, and either
 * keeps its number until it is answered or fails with the reason. leftfold-requests.js does the sending.
 */

import { TYPE } from "./leftfold-frames.js";
import { Store } from "./leftfold-storage.js";
import { LeftfoldError, guarded, hex, pack, unhex, unpack } from "./leftfold-values.js";

const UNNUMBERED_MAX = 100_000; // far more than a user can issue in an outage, so only a loop reaches it
const IDLE_MS = 30 * 60_000;    // half of a session's life, which leaves a command the other half to arrive
// Commands whose replies the cluster has no room to keep would enter the log twice (runtime/client/session.c).
const KEPT_REPLIES_BYTES = 1 << 20, IN_FLIGHT_BYTES_MAX = 4 << 20, REPLY_OVERHEAD_BYTES = 56, ESTIMATE_DECAY = 32;
const FNV_OFFSET = 0xcbf29ce484222325n, FNV_PRIME = 0x100000001b3n;

/** A session's states and their transitions: those of runtime/client/session_states.py that a page needs. A state
 *  ignores the triggers that it does not list. A session that replaces another is a new object, and UNOPENED. */
export const TRANSITIONS = {
  UNOPENED: { ASKED: "OPENING", OPENED: "OPEN" },
  OPENING: { OPENED: "OPEN", UNANSWERED: "UNOPENED", NO_ROOM: "UNOPENED" },
  OPEN: {},
};

export const randomId = () => hex(crypto.getRandomValues(new Uint8Array(16)));
/** PAGE_MARK of guest_sessions.py. A guest's id that has it needs no alias. */
const PAGE_MARK = "70616765";
const sessionId = () => PAGE_MARK + randomId().slice(PAGE_MARK.length);
/** `last` is the number of the newest command, and `at` the log position of the newest reply. The `visitor` is the id
 *  of the user's first session, by which web servers know a guest. Once the session is being opened, `used_ms` is a
 *  time since which the cluster has used it. `since` is a log index from before its first command, by which the
 *  cluster tells whether it may have evicted this id; it is null if the session must not be evicted. */
const emptySession = (id = sessionId()) => ({ id, visitor: id, state: "UNOPENED", last: 0, at: [0, 0] });
const unknown = reason => new LeftfoldError("Unknown", `${reason}: this command may or may not have run`);
const callerChanged = () => new LeftfoldError("CallerChanged", "the login changed before this command was sent");

/** A string that is the same for the same message to the same actor. */
export const nameOf = (actor, key, message) => JSON.stringify([actor, [key].flat().map(String), message]);

/** Tells tokens apart without storing them: FNV-1a. */
function digestOf(token) {
  if (!token) return "";
  let digest = FNV_OFFSET;
  for (const character of String(token)) {
    digest = BigInt.asUintN(64, (digest ^ BigInt(character.codePointAt(0))) * FNV_PRIME);
  }
  return digest.toString(16);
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

/** The last caller of the page that has stored an item. An older script has stored only the session's caller. */
function previousCaller(item) {
  if (item?.previous !== undefined) return item.previous;
  return item?.caller ?? "";
}

/** The locks that the page which has stored an item leaves to its successor. An older script always leaves its own. */
const locksLeftBy = item => item.left ?? [item.id];

/** What is stored of a command that has a number. */
function storedWaiting({ number, type, name, id, version, key, body, login, call, sent, triedAfter }) {
  const isUnsent = sent === 0;
  return { number, type, name, id, version, key: hex(key), body: hex(body), login, call, isUnsent, triedAfter };
}

/** A page's commands, from their call to their reply.
 *
 * A command is { type, actor, key, name, fields, login, sent, resolve, reject }, where `sent` counts how often it may
 * have reached the cluster. It is `unnumbered` until the caller and the schema are known. Then it is encoded, gets the
 * session's next number, and is `waiting` for its reply. The stored item uses the same two names. It `isInDoubt` if it
 * had been sent before the latest resend. A command from `ask` also has its `call`: { actor, key, name, fields },
 * packed. With the option `waitForLogin`, an unsent command gives up its number while a guest has the page. One that
 * was stored with its number `mayBeCopy`: a duplicate of this tab may have sent it.
 *
 * While the session `mayBeOutdated`, the next unsent command goes alone, as a trial of whether its number is free. Its
 * `triedAfter` is a log index from before it was first sent, so a reply from up to there is to a duplicate's command.
 *
 * Invariants, which outbox_model.mjs checks after every step:
 * 1. The numbers in `waiting` ascend, and none exceeds `session.last`.
 * 2. An unnumbered command has never been sent.
 * 3. While the caller is known, none of that user's commands is unnumbered, so none can overtake an earlier one.
 * 4. While there is an `inherited` item, no command has a number, since the session is not decided yet.
 * 5. Every command of the outbox is in the stored item too, unless the storage has no room.
 * 6. A command that is stored as unsent has not been sent.
 */
export class Outbox {
  waiting = new Map();          // by number
  unnumbered = [];              // oldest first, with packed keys and fields
  inherited = null;             // the item of the page before, until it is known which parts belong to this page
  isLeaving = false;            // whether the page is about to unload
  mayBeOutdated = false;        // whether a duplicate of this tab may have used the session's next numbers
  reply_bytes = 0;              // how long the next reply is expected to be
  nextToSend = 1;               // the lowest number that has not been sent on this connection

  /** @param {import("./leftfold-client.js").Client} client */
  constructor(client, url) {
    this.client = client;
    this.store = new Store(url);
    this.inherited = this.store.read();
    this.login = { previous: previousCaller(this.inherited) };
    this.beginSession();
    this.save();
  }

  beginSession(caller) {
    this.session = { ...emptySession(), caller };
    this.mayBeOutdated = false;
    this.store.hold(this.session.id);
  }

  advance(trigger) {
    const { session } = this;
    session.state = TRANSITIONS[session.state][trigger] ?? session.state;
  }

  // Storing

  /** Continue with what the page before has left, unless that page is still open. */
  async resume() {
    const item = this.inherited;
    if (!item) return;
    const held = await this.takeLocks(item);
    const hasSession = held.has(item.id);
    const { visitor = item.id } = item;
    // The original of a duplicated tab may still be that visitor, in a later session.
    const isVisitor = hasSession && (held.has(visitor) || await this.store.hold(visitor));
    if (this.store.closed) return;
    this.inherited = null;
    if (hasSession) this.continueSession({ ...item, visitor: isVisitor ? visitor : item.id });
    // A tab that has continued the session has also taken over the commands of the pages in between.
    const isOwn = ({ holder }) => held.has(holder) && (hasSession || locksLeftBy(item).includes(holder));
    const earlier = (item.unnumbered ?? []).filter(isOwn).map(stored => this.resumed({ ...stored, sent: 0 }));
    this.unnumbered = [...earlier, ...this.unnumbered];
    this.save();
  }

  /** Takes those locks of an item whose pages have left or abandoned them. Returns their ids. */
  async takeLocks(item) {
    const { id, waiting = [], unnumbered = [] } = item;
    const holders = new Set([id, ...unnumbered.map(({ holder }) => holder)]);
    const hasCommands = waiting.length + unnumbered.length > 0;
    const held = new Set();
    await Promise.all([...holders].map(async holder => {
      const isFree = locksLeftBy(item).includes(holder) || (hasCommands && await this.store.isAbandoned(holder));
      if (isFree && await this.store.hold(holder)) held.add(holder);
    }));
    return held;
  }

  /** An older script has not noted which commands are unsent, so each of its commands counts as sent. */
  continueSession({ id, visitor, caller, opened, since, used_ms, last, at, cluster, waiting = [], lost = [] }) {
    this.session = { id, visitor, caller, state: opened ? "OPEN" : "UNOPENED", since, used_ms, last, at, cluster };
    this.mayBeOutdated = true;
    if (last > 0) this.session.since ??= null;  // An older script may have sent an ordinary OPEN.
    for (const { key, body, isUnsent, ...stored } of waiting) {
      const command = this.resumed({ ...stored, key: unhex(key), body: unhex(body), sent: isUnsent ? 0 : 1 });
      this.waiting.set(command.number, Object.assign(command, { mayBeCopy: true }));
    }
    for (const name of lost) this.resumed({ name }).reject(unknown("the page had no room to store its commands"));
  }

  /** Turns a stored command into a live one. Its promise is gone, so the `resumed` option gets its outcome. */
  resumed(stored) {
    const { client } = this;
    const command = { type: TYPE.COMMAND, ...stored, isResumed: true };
    const tell = (reply, error) => {
      // The page before has seen the reply that the cluster has forgotten.
      if (command.type !== TYPE.COMMAND || error?.name === "AnswerForgotten") return;
      const name = command.name ?? client.schema?.messages[command.id]?.name;
      if (client.options.resumed) guarded(() => client.options.resumed(name, reply, error, this.callOf(command)));
      else if (error) console.warn(`${name}, which was called before the page was reloaded, has failed: ${error}`);
    };
    new Promise((resolve, reject) => Object.assign(command, { resolve, reject })).then(
      reply => tell(reply, null),
      error => tell(null, error),
    );
    return command;
  }

  /** What the page has called; null unless it is known to be the current user's, since it holds what they wrote. */
  callOf(command) {
    if (!command.call || !this.isOfCurrentUser(command)) return null;
    return command.unpackedCall ??= unpack(command.call);
  }

  /** Stores the outbox after a change. If there is no room, it leaves out the calls. If that is not enough, it
   *  stores only the commands' names, so that the next page can report them. */
  save() {
    this.client.pending.checkSoon();
    if (!this.store.isActive) return;
    const item = this.toItem();
    if (this.store.write(item)) return;
    const withoutCall = stored => ({ ...stored, call: undefined });
    const smaller = { ...item, waiting: item.waiting.map(withoutCall), unnumbered: item.unnumbered.map(withoutCall) };
    if (this.store.write(smaller)) return;
    const lost = [...item.waiting, ...item.unnumbered]
      .filter(({ type }) => type === TYPE.COMMAND)
      .map(({ name }) => name);
    this.store.write({ ...emptySession(), previous: item.previous, waiting: [], lost });
  }

  /** The outbox as it is stored. Older scripts read it too, so its names must stay. */
  toItem() {
    const { inherited, session } = this;
    const previous = this.login.caller ?? this.login.previous;
    const left = this.locksToLeave();
    const unnumbered = this.unnumbered.map(({ type, actor, key, name, fields, login, call }) =>
      ({ type, actor, key, name, fields, login, call, holder: session.id }));
    if (inherited) {
      return {
        waiting: [],
        ...inherited,
        previous,
        left,
        unnumbered: [...(inherited.unnumbered ?? []), ...unnumbered],
      };
    }
    const { state, ...stored } = session;
    const waiting = Array.from(this.waiting.values(), storedWaiting);
    return { ...stored, opened: state === "OPEN", previous, left, waiting, unnumbered };
  }

  /** The locks that the next page of this tab may take over. There are none until this page is about to unload. */
  locksToLeave() {
    if (!this.isLeaving) return [];
    if (!this.inherited) return [this.session.id];
    return [this.session.id, ...locksLeftBy(this.inherited)];
  }

  /** Notes that the page is about to unload, or is back from the browser's cache. */
  setLeaving(isLeaving) {
    this.isLeaving = isLeaving;
    this.save();
  }

  /** Closes the store. Unanswered commands stay in it, for the page's next connection. */
  close() {
    this.setLeaving(true);
    if (!this.inherited && this.waiting.size + this.unnumbered.length === 0) this.store.remove();
    this.store.close();
  }

  // Whose commands they are

  /** Whether a command was issued by the current user. It is false while the page cannot tell. */
  isOfCurrentUser({ login }) {
    return login === this.login || (this.login.caller !== undefined && isSameUser(login, this.login));
  }

  /** Whether a command waits for its author to log in again. It does so only while a guest has the page: if another
   *  user logs in, it fails. */
  awaitsAuthor({ call, login, sent }) {
    const isGuest = this.login.caller === "";
    return Boolean(this.client.options.waitForLogin && isGuest && call && !sent && login.caller);
  }

  /** Notes that the page connects with this token. If the token has changed before a web server has named its user, the
   *  new one may be another user's, so a new login begins. */
  useToken(token) {
    const { login } = this;
    const digest = digestOf(token);
    const hasChanged = login.token !== undefined && login.token !== digest;
    if (hasChanged && login.caller === undefined) this.login = { previous: null };
    this.login.token = digest;
    this.save();
  }

  /** Whether commands wait for a web server to say whose token they were issued under. */
  get needsToken() {
    const { login } = this;
    return (
      login.caller === undefined && Boolean(login.token) && this.unnumbered.some(command => command.login === login)
    );
  }

  /** Notes the caller that a web server has named. Another name than before begins a new login. */
  useCaller(caller) {
    const { login } = this;
    if (login.caller !== undefined && login.caller !== caller) this.login = { token: login.token, previous: null };
    this.login.caller = caller;
    this.save();
  }

  /** Begins a new login, since the user has changed or may have. If no web server has named the former user, that
   *  user's unnumbered commands fail, unless a token from a function still identifies them. With any other token, a
   *  cookie may have decided who the user was. */
  endLogin() {
    const { login } = this;
    this.login = { previous: null };
    const isKnownByToken = login.token !== undefined && typeof this.client.options.token === "function";
    const isNobodys = !login.token && login.previous === null;
    if (login.caller === undefined && (!isKnownByToken || isNobodys)) {
      this.dropUnnumbered(command => command.login === login, callerChanged());
    }
    this.save();
  }

  /** Whether the session is another user's. An older script has stored no caller; if it has opened the session, the
   *  cluster knows its owner. */
  isOfAnother(caller) {
    const { session } = this;
    if (session.caller === undefined) return caller !== "" && session.state !== "OPEN" && this.waiting.size > 0;
    return session.caller !== caller;
  }

  // From the call to the reply

  /** Takes a new command. Throws if it is invalid, or if there is no room for it. */
  add(command) {
    command.login ??= this.login;
    command.sent = 0;
    if (this.client.identified) return this.encode(command);
    if (this.unnumbered.length >= UNNUMBERED_MAX) {
      throw new LeftfoldError("TooManyRequests", `${UNNUMBERED_MAX} commands wait for a connection`);
    }
    this.unnumbered.push(Object.assign(command, { key: pack(command.key), fields: pack(command.fields) }));
  }

  /** Encodes the unnumbered commands, now that the caller and the schema are known. */
  numberAll() {
    const due = this.unnumbered.filter(command => !this.awaitsAuthor(command));
    this.unnumbered = this.unnumbered.filter(command => this.awaitsAuthor(command));
    for (const command of due) {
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

  /** Gives a command the session's next number, after which it waits for its reply. */
  number(command) {
    if (this.session.since === undefined) this.session.since = this.client.requests.index;
    command.number = ++this.session.last;
    command.triedAfter = undefined;
    this.waiting.set(command.number, command);
  }

  /** A duplicate of this tab has used this command's number. It and the unsent ones behind it move up by one. */
  skipNumber(command) {
    const moving = [...this.waiting.values()].filter(({ number }) => number >= command.number);
    for (const { number } of moving) this.waiting.delete(number);
    this.session.last = command.number;
    Object.assign(command, { sent: 0, isInDoubt: false });
    for (const each of moving) this.number(each);
  }

  /** All commands up to this one are answered. */
  get answered() {
    const [oldest = this.session.last + 1] = this.waiting.keys();
    return oldest - 1;
  }

  /** Whether the session has been idle for so long that commands should move to a new one before they are sent. If it
   *  had expired, a lost connection would leave their outcome unknown. A resumed command cannot move, since a duplicate
   *  of this tab may have sent it. */
  get needsNewSession() {
    const { state, used_ms = -Infinity } = this.session;
    if (state !== "OPEN" || this.waiting.size === 0 || Math.abs(Date.now() - used_ms) < IDLE_MS) return false;
    return [...this.waiting.values()].every(({ sent, isResumed }) => !sent && !isResumed);
  }

  /** The commands to send now, which count as sent. Save the outbox before sending them. */
  takeSendable(window) {
    // If the trial's number turns out to be taken, the next command must not have run before it.
    const mayBeTaken = ({ sent, triedAfter }) => !sent || triedAfter !== undefined;
    const trial = this.mayBeOutdated ? [...this.waiting.values()].find(mayBeTaken) : null;
    const room = Math.min(window, Math.ceil(KEPT_REPLIES_BYTES / this.reply_bytes));
    const last = Math.min(this.answered + room, trial?.number ?? this.session.last);
    const commands = [];
    this.nextToSend = Math.max(this.nextToSend, this.answered + 1);
    let bytes = this.nextToSend <= last ? this.bytesInFlight : 0;
    for (; this.nextToSend <= last && bytes < IN_FLIGHT_BYTES_MAX; this.nextToSend++) {
      const command = this.waiting.get(this.nextToSend);
      if (!command) continue;
      bytes += command.body.length;
      if (command.sent++ === 0) command.sent_ms = Date.now();
      if (command === trial) command.triedAfter ??= this.client.greeted;
      commands.push(command);
    }
    return commands;
  }

  get bytesInFlight() {
    let bytes = 0;
    for (let number = this.answered + 1; number < this.nextToSend; number++) {
      bytes += this.waiting.get(number)?.body.length ?? 0;
    }
    return bytes;
  }

  /** Updates the expected size of a reply. The estimate rises at once, and falls slowly. */
  noteReply(body) {
    const decayed = this.reply_bytes - this.reply_bytes / ESTIMATE_DECAY;
    this.reply_bytes = Math.max(REPLY_OVERHEAD_BYTES + body.length, decayed);
  }

  dropUnnumbered(isDropped, error) {
    for (const command of this.unnumbered) if (isDropped(command)) command.reject(error);
    this.unnumbered = this.unnumbered.filter(command => !isDropped(command));
  }

  /** Fails the page's calls. Commands that were sent, or stored by the page before, also stay in the outbox for their
   *  user's next login. */
  disconnect(reason) {
    const error = new LeftfoldError("Disconnected", reason);
    this.dropUnnumbered(({ isResumed }) => !isResumed, error);
    for (const { number, sent, isResumed, reject } of [...this.waiting.values()].reverse()) {
      if (isResumed) continue;
      // The session may continue later, so its numbers must have no gap.
      if (!sent && number === this.session.last) {
        this.waiting.delete(number);
        this.session.last--;
        reject(error);
      } else {
        reject(unknown(reason));
      }
    }
    this.save();
  }

  /** Continue in a new session. `failure(command)` is the error of a command that cannot move there. */
  replaceSession(failure, caller = this.session.caller) {
    const commands = [...this.waiting.values()];
    const former = this.session;
    this.waiting.clear();
    this.beginSession(caller);
    this.session.cluster = former.cluster;
    if (caller === former.caller) this.session.visitor = former.visitor;
    for (const command of commands) {
      const error = failure(command);
      if (error) command.reject(error);
      else this.number(Object.assign(command, { sent: 0, isInDoubt: false }));
    }
    // A copy may have run just before an eviction. With the former index, OPEN is refused if there may have been one.
    if ([...this.waiting.values()].some(({ mayBeCopy }) => mayBeCopy)) this.session.since = former.since;
    this.save();
  }

  /** The session is gone. A command that was sent once, just now, has not run; the outcome of one that was sent earlier
   *  is unknown, and the page's later calls must not run in its place. `mayHaveRun(command)` names further
   *  commands whose outcome is unknown. Returns whether any has failed. */
  expire(reason, mayHaveRun) {
    const isUnknown = command => command.isInDoubt || mayHaveRun(command);
    const doubtful = [...this.waiting.values()].filter(isUnknown);
    // A page's calls do not depend on those of the page before it.
    const isBehind = ({ call, isResumed }) => call && doubtful.some(each => each.call && each.isResumed === isResumed);
    const unsent = new LeftfoldError("Disconnected", `${reason}, and an earlier command has an unknown outcome`);
    this.replaceSession(command => (isUnknown(command) ? unknown(reason) : isBehind(command) && unsent));
    return doubtful.length > 0;
  }

  /** Fails all numbered commands, and begins a new session. Even an unsent command fails: it may name a key that the
   *  new cluster has given to something else. */
  changeCluster() {
    const unsent = new LeftfoldError("Disconnected", "the cluster was replaced before this command was sent");
    this.replaceSession(({ sent }) => (sent ? unknown("the cluster was replaced") : unsent));
  }

  /** Begins a session for another caller. The numbered commands fail, except those that wait for their author, which
   *  lose their numbers. */
  changeCaller(caller) {
    const kept = [...this.waiting.values()].filter(command => this.awaitsAuthor(command));
    for (const command of kept) {
      const { actor, key, fields } = unpack(command.call);
      this.waiting.delete(command.number);
      Object.assign(command, { number: undefined, actor, key: pack(key), fields: pack(fields) });
    }
    this.unnumbered = [...kept, ...this.unnumbered];
    this.replaceSession(({ sent }) => (sent ? unknown("another user has logged in") : callerChanged()), caller);
  }

  /** Fails all numbered commands, since the cluster has refused to open the session. */
  refuse(error) {
    this.advance("NO_ROOM");
    for (const { reject } of this.waiting.values()) reject(error);
    this.waiting.clear();
    this.session.last = 0;
    this.nextToSend = 1;
  }
}
