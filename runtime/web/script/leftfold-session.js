/** What outlasts a page's connections: its session, which survives a reload, and its commands for leaving.
 *
 * A duplicated tab gets a copy of what is stored, so a session belongs to the page that holds its lock. Without locks
 * (on http, except for localhost) each page has its own session.
 */

import { hex } from "./leftfold-values.js";

const LOCK_MS = 1_000; // how long the page before a reload may take to unload

/** Workers and Node.js may have locks, but no page that is reloaded. */
const storable = () => Boolean(globalThis.document && navigator.locks);
const randomId = () => hex(crypto.getRandomValues(new Uint8Array(16)));

/** A Web Lock that this page holds until `release`, or null if another page has it. */
function lock(session, timeout_ms) {
  return new Promise(settled => {
    const options = { signal: AbortSignal.timeout(timeout_ms) };
    navigator.locks.request(`leftfold ${session}`, options, () => new Promise(release => settled(release)))
      .catch(() => settled(null));
  });
}

/** Stores a session's id and its unanswered commands. Each open connection of the page has an item of its own. */
export class SessionStore {
  static names = new Set(); // the items of the open connections
  release = null;
  closed = false;

  constructor(url) {
    this.name = this.firstName = `leftfold ${url}`;
    for (let count = 1; SessionStore.names.has(this.name); count++) this.name = `${this.firstName} ${count}`;
    SessionStore.names.add(this.name);
  }

  /** The session of the page before the reload, or of a connection that was closed; else null. */
  async resume() {
    try {
      const saved = storable() && JSON.parse(sessionStorage.getItem(this.name) ?? this.adopt());
      return saved && await this.hold(saved.id) ? saved : null;
    } catch {
      return null;
    }
  }

  /** Take over an item that no connection has, since the page before may have had more of them open. */
  adopt() {
    const name = Object.keys(sessionStorage).sort()
      .find(name => name.startsWith(`${this.firstName} `) && !SessionStore.names.has(name));
    if (!name) return null;
    const item = sessionStorage.getItem(name);
    sessionStorage.removeItem(name);
    sessionStorage.setItem(this.name, item);
    return item;
  }

  /** The id of a new session. */
  async begin() {
    const id = randomId();
    this.unlock();
    if (storable()) await this.hold(id);
    return id;
  }

  async hold(id) {
    this.release = await lock(id, LOCK_MS);
    if (this.closed) this.unlock();
    return this.isActive;
  }

  unlock() {
    this.release?.();
    this.release = null;
  }

  /** Whether the page holds a session that can be stored. */
  get isActive() { return Boolean(this.release); }

  save(state) {
    try {
      sessionStorage.setItem(this.name, JSON.stringify(state));
    } catch {
      sessionStorage.removeItem(this.name); // It is full: no session is better than an outdated one.
    }
  }

  close(keepsItem) {
    this.closed = true;
    this.unlock();
    SessionStore.names.delete(this.name);
    try {
      if (!keepsItem) sessionStorage.removeItem(this.name);
    } catch { /* Storage may be disabled. */ }
  }
}

const nameOf = (actor, key, command) => JSON.stringify([actor, [key].flat().map(String), command]);

/** Reconciles a page's calls of `onLeave` and `presence` with the cluster, which keeps one command for each actor and
 *  name: that of the newest call that is still in effect. */
export class Leaving {
  registrations = new Map();    // of onLeave, by name: the fields of each, oldest first
  places = new Map();           // of presence, by name: { actor, key, calls, entered }
  page = randomId();

  constructor(client, types) {
    this.client = client;
    this.types = types;
  }

  async onLeave(actor, key, command, fields) {
    const { client, types } = this, name = nameOf(actor, key, command), own = { fields };
    const withdraw = () => {
      const all = this.registrations.get(name) ?? [], others = all.filter(other => other !== own);
      if (others.length) this.registrations.set(name, others);
      else this.registrations.delete(name);
      return { wasInEffect: all.at(-1) === own, previous: others.at(-1) };
    };
    // It is recorded once the caller is known, so that it belongs to that user.
    client.whenIdentified(() => this.registrations.set(name, [...this.registrations.get(name) ?? [], own]), () => {}, true);
    try {
      await client.ask(actor, key, command, fields, types.WILL);
    } catch (error) {
      withdraw();
      throw error;
    }
    return () => new Promise((resolve, reject) => client.whenIdentified(() => {
      const { wasInEffect, previous } = withdraw();
      if (!wasInEffect) return resolve();
      client.ask(actor, key, command, (previous ?? own).fields, previous ? types.WILL : types.CANCEL_WILL).then(() => resolve(), reject);
    }, reject, true));
  }

  /** Another user has logged in, who must not cancel the commands of the previous one. */
  forgetRegistrations() { this.registrations.clear(); }

  /** `call`: { enter, leave, enterFields, leaveFields, entering, fail }. Returns the function that ends it. */
  presence(actor, key, call) {
    const name = nameOf(actor, key, call.leave);
    if (!this.places.has(name)) this.places.set(name, { actor, key, calls: [], entered: null });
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
    for (const place of this.places.values()) place.entered = null;
  }

  /** The page was out of touch with the cluster, perhaps for longer than the grace period. */
  enterAgain() {
    for (const place of this.places.values()) place.isStale = true;
    this.reconcile();
  }

  /** Not at once, so that an effect which React runs twice enters once. */
  reconcileSoon() { queueMicrotask(() => this.reconcile()); }

  reconcile() {
    const { client, types } = this;
    for (const [name, place] of this.places) {
      const { actor, key, entered } = place, call = place.calls.at(-1);
      if (!call) {
        this.places.delete(name);
        // If this fails, the command still runs when the page is gone.
        if (entered) client.ask(actor, key, entered.leave, entered.leaveFields, types.ABSENT).catch(() => {});
      } else if (client.ready && client.identified && (call !== entered || place.isStale)) {
        Object.assign(place, { entered: call, isStale: false });
        call.entering?.();
        // In this order, a page that dies in between leaves nobody behind.
        Promise.all([
          client.ask(actor, key, call.leave, call.leaveFields, types.PRESENT),
          client.ask(actor, key, call.enter, call.enterFields),
        ]).catch(error => {
          const isRepeated = ["Disconnected", "Unknown", "CallerChanged"].includes(error.name);
          if (!isRepeated && place.calls.includes(call)) call.fail(error);
        });
      }
    }
  }
}
