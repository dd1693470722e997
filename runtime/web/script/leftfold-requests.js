/** Encodes and sends a page's commands and queries, and settles their promises.
 *
 * Each command runs exactly once, whatever happens to the network, the web server or the leader: it has a number in
 * the page's session, and is sent again with that number until it is answered. The outbox (leftfold-session.js) keeps
 * it meanwhile. A session that has expired, or may have, is replaced on the same connection, unnoticed by the page.
 * So is one that the cluster has evicted to make room.
 */

import { TYPE } from "./leftfold-frames.js";
import { Writer, copyOf, encodeKey, joined, pack, settle, writeFields } from "./leftfold-values.js";

const DISK_FULL = 3;                    // a reason for a refusal
const ORDINARY = 0, EVICTABLE = 1;      // kinds of session
const COMMANDS_WAIT = "commands wait, because the cluster's disk is full";
const CONFIRMED = "the client said that it has this answer";  // with any other reason, the command itself has run
const RETRY_MS = 250;                   // before a temporarily refused request is resent
const KEY_BYTES_MAX = 1024;
const ARGUMENTS_BYTES_MAX = 256 * 1024;
const JOINED_BYTES = 256 * 1024;        // a WebSocket message ends with the command that exceeds this

export class Requests {
  queries = new Map();          // the unanswered ones, by number
  // An answer to the page before a reload may still arrive in this session, and must match no query.
  lastQuery = Math.floor(Math.random() * 2 ** 52);
  written = 0;                  // the log index of the newest reply to a command
  index = 0;                    // a recent log index, from a welcome or a reply
  flushing = false;             // whether a flush is scheduled
  isPageNamed = false;          // whether this connection has told the web server the page's id
  namedSession = "";            // the session that this connection has last named, which its frames must be in
  confirmedSession = "";        // the session that the replies which arrive now belong to
  resendTimer = null;

  /** @param {import("./leftfold-client.js").Client} client */
  constructor(client) {
    this.client = client;
  }

  /** Encodes a call as { id, version, key, body }. Throws if the schema lacks it, or if it is invalid or too large. */
  encode(kind, actor, key, name, fields) {
    const entry = this.client.routes.get(`${kind} ${actor} ${name}`);
    if (!entry) {
      const [other, call] = kind === "command" ? ["query", "query"] : ["command", "ask"];
      const remedy = this.client.routes.has(`${other} ${actor} ${name}`)
        ? `it is a ${other}, so use .${call}()`
        : "give it web=True, or list it in App(web=[...])";
      throw new TypeError(`${actor} has no ${kind} ${name} for browsers: ${remedy}`);
    }
    const [id, { fields: types, version }] = entry;
    const out = new Writer();
    writeFields(out, types, fields, name, this.client.schema);
    const call = {
      id: Number(id),
      version,
      key: encodeKey(this.client.actors.get(actor).key, key, actor),
      body: out.done(),
    };
    // The web server would close the connection, and with it end all other calls of the page.
    const bytes = call.key.length + call.body.length;
    if (call.key.length > KEY_BYTES_MAX) {
      throw new RangeError(`the key of ${actor} has ${call.key.length} bytes: choose one of at most ${KEY_BYTES_MAX}`);
    }
    if (call.body.length > ARGUMENTS_BYTES_MAX && this.client.bytes_max > ARGUMENTS_BYTES_MAX) {
      throw new RangeError(`${name} has ${call.body.length} bytes: send it in parts of at most ${ARGUMENTS_BYTES_MAX}`);
    }
    if (bytes > this.client.bytes_max) {
      throw new RangeError(
        `${name} has ${bytes} bytes with its key: send it in parts of at most ${this.client.bytes_max}`,
      );
    }
    return call;
  }

  encodeCommand({ actor, key, name, fields = {} }) {
    return this.encode("command", actor, key, name, fields);
  }

  /** `command`: { type, actor, key, name, fields }, and the `login` that it belongs to if that is not the current one.
   *  With `isAsked`, the page itself has called it, and can see it while it is pending. */
  ask(command, optimistic) {
    return new Promise((resolve, reject) => {
      this.client.requireConnection();
      Object.assign(command, { resolve, reject });
      const { actor, key, name, fields = {} } = command;
      if (command.isAsked) command.call = pack({ actor, key, name, fields });
      const changes = optimistic ? this.client.live.changesOf(command, optimistic) : [];
      this.client.outbox.add(command);
      this.flushSoon();
      if (changes.length) this.client.live.showChanges(command, changes);
    });
  }

  query(actor, key, name, fields = {}) {
    return new Promise((resolve, reject) => {
      this.client.requireConnection();
      const call = this.client.identified
        ? this.encode("query", actor, key, name, fields)
        : { given: copyOf([actor, key, name, fields]) };
      const query = { ...call, number: ++this.lastQuery, resolve, reject };
      this.queries.set(query.number, query);
      this.sendQuery(query);
    });
  }

  sendQuery(query) {
    if (!this.client.ready || !this.queries.has(query.number)) return;
    try {
      if (!query.body) Object.assign(query, this.encode("query", ...query.given));
      this.client.send(this.client.request(TYPE.QUERY, query.id, query.number, query));
    } catch (error) {
      this.failQuery(query, error);
    }
  }

  failQuery(query, error) {
    this.queries.delete(query.number);
    query.reject(error);
  }

  /** Flushes in a microtask, which still runs before the page can unload. */
  flushSoon() {
    if (this.flushing) return;
    this.flushing = true;
    Promise.resolve().then(() => { this.flushing = false; this.flush(); });
  }

  /** Send the commands that have not been sent on this connection. They are stored first, so that a page that is
   *  reloaded meanwhile knows their numbers, and that they may have run. */
  flush() {
    const { outbox } = this.client;
    if (this.client.ready && outbox.needsNewSession) {
      outbox.replaceSession(() => null);
      this.changeSession();
    }
    const { session } = outbox;
    const ready = this.client.ready && this.isSessionConfirmed;
    const commands = ready && session.state === "OPEN" ? outbox.takeSendable(this.client.window) : [];
    outbox.save();
    if (!ready || outbox.waiting.size === 0) return;
    if (session.state === "UNOPENED") this.open();
    if (session.state !== "OPEN") return;
    const { answered } = outbox;
    const frames = [];
    let bytes = 0;
    for (const command of commands) {
      if (command.type >= TYPE.PRESENT && !this.isPageNamed) {
        this.client.text({ type: "page", id: this.client.leaving.page });
        this.isPageNamed = true;
      }
      frames.push(this.client.request(command.type, command.id, command.number, command, command.number - answered));
      bytes += frames.at(-1).length;
      if (bytes > JOINED_BYTES) {
        this.client.send(joined(frames.splice(0)));
        bytes = 0;
      }
    }
    if (frames.length) this.client.send(joined(frames));
  }

  open() {
    const { client } = this;
    const { outbox, session } = client;
    session.used_ms ??= Date.now();
    outbox.advance("ASKED");
    outbox.save();
    client.send(client.request(TYPE.OPEN, session.since === null ? ORDINARY : EVICTABLE, session.since ?? 0));
  }

  /** Resend all unanswered commands, in order. */
  resend() {
    for (const command of this.client.outbox.waiting.values()) command.isInDoubt = command.sent > 0;
    this.client.outbox.nextToSend = 1;
    this.client.outbox.advance("UNANSWERED");
    this.flush();
  }

  resendLater() {
    this.resendTimer ??= setTimeout(() => { this.resendTimer = null; this.resend(); }, RETRY_MS);
  }

  // Changing the session

  get isSessionConfirmed() { return this.confirmedSession === this.client.session.id; }

  /** Returns the session in which a new connection begins: the user's first one, by which web servers know a guest. */
  beginConnection() { return this.namedSession = this.confirmedSession = this.client.session.visitor; }

  /** Move the connection to the current session. */
  nameSession() {
    const { id } = this.client.session;
    if (this.namedSession === id) return;
    this.namedSession = id;
    this.client.text({ type: "session", id });
  }

  /** Moves the connection to the current session, and sends the unanswered queries again, since their answers in the
   *  former session may be lost. */
  changeSession() {
    this.nameSession();
    for (const query of [...this.queries.values()]) this.sendQuery(query);
  }

  confirmSession(id) {
    this.confirmedSession = id;
    this.resend();
  }

  /** Replaces a session that is gone. If commands fail for that, the presences enter again, since they repeat their
   *  commands instead of reporting an unknown outcome. */
  expire(reason, mayHaveRun) {
    const hasFailed = this.client.outbox.expire(reason, mayHaveRun);
    this.changeSession();
    if (hasFailed) this.client.leaving.enterAgain();
  }

  // Replies

  takeAnswer({ id, number, error, body }) {
    const query = this.queries.get(number);
    this.queries.delete(number);
    if (query) settle(query, error, this.client.decoder(id, body));
  }

  takeReply(reply) {
    if (!this.isSessionConfirmed) return;
    const command = this.client.outbox.waiting.get(reply.number);
    this.index = reply.index || this.index;
    if (reply.number === 0) this.opened(reply.error);
    else if (command) this.answer(command, reply);
  }

  /** Handles the reply to OPEN. */
  opened(error) {
    const { outbox, session } = this.client;
    if (session.state === "OPEN") return;  // It answers an OPEN that was sent twice.
    if (!error) outbox.advance("OPENED");
    else if (error.name !== "SessionExpired" || session.since === null) outbox.refuse(error);
    else this.expire("the cluster may have evicted this session", ({ mayBeCopy }) => mayBeCopy);
    this.flush();
  }

  /** Handles the reply to a command. Usually that settles its promise, but the reply may also show that the session is
   *  gone, or that the command must be sent again. Outbox, in leftfold-session.js, explains trials. */
  answer(command, { id, index, ordinal, error, body }) {
    const { outbox, session } = this.client;
    const status = error?.name;
    const [lastIndex, lastOrdinal] = session.at;
    const isNewer = index > lastIndex || (index === lastIndex && ordinal > lastOrdinal);
    const isTrial = command.triedAfter !== undefined;
    const isTaken = isTrial && this.hasRunEarlier(command, index, error);
    if (status === "SessionExpired") {
      // An earlier command that still waits has lost its reply.
      this.expire("the cluster has forgotten this session", ({ number, sent }) => number < command.number && sent > 0);
    } else if (status === "OutOfOrder" && command.number === outbox.answered + 1 && isNewer) {
      this.expire("the cluster has lost earlier commands of this session", () => true);
    } else if (status === "OutOfOrder" || status === "WindowExceeded") {
      this.resendLater();       // An earlier command has to come first.
    } else if (isTaken && command.isResumed) {
      // The duplicate may have had the stored commands too, so under new numbers they could run twice.
      this.expire("a duplicate of this tab has used this session", ({ isResumed }) => isResumed);
    } else if (isTaken) {
      outbox.skipNumber(command);
      this.flushSoon();
    } else {
      // A duplicate may have gone on from a trial that an earlier page has sent.
      if (isTrial && command.sent_ms !== undefined) outbox.mayBeOutdated = false;
      if (isNewer) session.at = [index, ordinal];
      session.used_ms = command.sent_ms ?? session.used_ms;
      this.written = Math.max(this.written, index);
      outbox.waiting.delete(command.number);
      outbox.noteReply(body);
      Object.assign(command, { index, isInDoubt: false });
      settle(command, error, this.client.decoder(id, body));
      this.flushSoon();
    }
    if (this.client.reason === COMMANDS_WAIT) this.client.setConnected();
  }

  /** Whether a reply to a trial is one that a duplicate of this tab has left under that number. */
  hasRunEarlier(command, index, error) {
    const isConfirmed = error?.name === "AnswerForgotten" && error.message === CONFIRMED;
    return isConfirmed || (index > 0 && index <= command.triedAfter);
  }

  /** Handles a temporary refusal, by sending the request again later. */
  takeRefusal({ number, type, reason }) {
    if (type === TYPE.QUERY) {
      const query = this.queries.get(number);
      if (query) setTimeout(() => this.sendQuery(query), RETRY_MS);
      return;
    }
    if (!this.isSessionConfirmed) return;
    if (reason === DISK_FULL && this.client.ready) this.client.setState("behind", COMMANDS_WAIT);
    const command = type === TYPE.OPEN ? null : this.client.outbox.waiting.get(number);
    if (command?.sent === 1 && !command.isResumed) command.sent = 0; // It is in no log.
    this.resendLater();
  }
}
