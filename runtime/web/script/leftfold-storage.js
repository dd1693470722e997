/** Keeps a page's outbox in sessionStorage, for the page that follows a reload.
 *
 * A duplicated tab gets a copy of what is stored, so stored commands belong to the page that holds their lock, and a
 * page notes which locks it leaves to its successor. Without locks (on http, except for localhost) nothing is stored.
 */

const LOCK_MS = 3_000;          // how long the page before a reload may take to unload
const RELOAD_MS = 1_000;        // how long another tab may take to get its lock back

/** Whether the outbox can be stored. Workers and Node.js may have locks, but no page that is reloaded. */
const storable = () => Boolean(globalThis.document && navigator.locks);

/** A Web Lock that this page holds until `release`, or null if another page has it. */
function lock(session, timeout_ms) {
  return new Promise(settled => {
    const options = { signal: AbortSignal.timeout(timeout_ms) };
    navigator.locks.request(`leftfold ${session}`, options, () => new Promise(release => settled(release)))
      .catch(() => settled(null));
  });
}

/** An item of sessionStorage, and the locks of what is in it. Each open connection of the page has its own. */
export class Store {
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

  /** Takes this lock, and returns whether that has succeeded. The lock is kept until `close`, since a duplicated tab
   *  may be waiting for it. */
  async hold(id) {
    const release = this.isActive && await lock(id, LOCK_MS);
    if (release && this.closed) release();
    else if (release) this.releases.push(release);
    return Boolean(release);
  }

  /** Whether the page that had this lock has ended without a word, as when a phone discards its tab. */
  async isAbandoned(id) {
    const isFree = () =>
      navigator.locks.query().then(
        ({ held }) => held.every(({ name }) => name !== `leftfold ${id}`),
        () => false,
      );
    return await isFree() && await new Promise(done => setTimeout(done, RELOAD_MS)).then(isFree);
  }

  /** Stores the item, and returns whether there was room. If not, the old item is removed, since an outdated item is
   *  worse than none. */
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
