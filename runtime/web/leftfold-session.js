/** The part of a page's session that survives a reload: its id, and the unanswered commands.
 *
 * A duplicated tab gets a copy of what is stored, so a session belongs to the page that holds its lock. Without locks
 * (on http, except for localhost) each page has its own session.
 */

import { hex } from "./leftfold-values.js";

const LOCK_MS = 1_000; // how long the page before a reload may take to unload

/** Workers and Node.js may have locks, but no page that is reloaded. */
const storable = () => Boolean(globalThis.document && navigator.locks);

/** A Web Lock that this page holds until `release`, or null if another page has it. */
function lock(session, timeout_ms) {
  return new Promise(settled => {
    const options = { signal: AbortSignal.timeout(timeout_ms) };
    navigator.locks.request(`leftfold ${session}`, options, () => new Promise(release => settled(release)))
      .catch(() => settled(null));
  });
}

export class SessionStore {
  static names = new Map();

  constructor(url) {
    const count = SessionStore.names.get(url) ?? 0;
    SessionStore.names.set(url, count + 1);
    this.name = `leftfold ${url}${count ? ` ${count}` : ""}`;
    this.release = null;
  }

  /** The session of the page before the reload, or null. */
  async resume() {
    try {
      const saved = storable() && JSON.parse(sessionStorage.getItem(this.name));
      this.release = saved ? await lock(saved.id, LOCK_MS) : null;
      return this.release && saved;
    } catch {
      return null;
    }
  }

  /** The id of a new session. */
  async begin() {
    this.release?.();
    const id = hex(crypto.getRandomValues(new Uint8Array(16)));
    this.release = storable() ? await lock(id, LOCK_MS) : null;
    return id;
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

  forget() {
    this.release?.();
    this.release = null;
    try { sessionStorage.removeItem(this.name); } catch { /* Storage may be disabled. */ }
  }
}
