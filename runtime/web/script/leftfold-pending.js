/** Tells a page which of its commands are unanswered, and has the browser warn before the tab closes with any.
 *
 * A command that was sent counts too: until its reply, it may be stuck in a connection that has already failed.
 */

import { guarded } from "./leftfold-values.js";

export class Pending {
  watchers = new Set();
  listed = [];                  // the last result of `calls`
  told = this.listed;           // what the watchers have got
  isWarning = false;
  isCheckDue = false;

  /** @param {import("./leftfold-client.js").Client} client */
  constructor(client) {
    this.client = client;
  }

  /** The commands from `ask`. Those of a presence are left out, since the page repeats them by itself. */
  get commands() {
    const { outbox, state, isWaitingForLogin } = this.client;
    if (state === "lost" && !isWaitingForLogin) return [];
    return [...outbox.waiting.values(), ...outbox.unnumbered].filter(command => command.call);
  }

  /** The current user's calls, oldest first. It is the same array until they change. */
  get calls() {
    const calls = this.commands.map(command => this.client.outbox.callOf(command)).filter(Boolean);
    if (calls.length !== this.listed.length || calls.some((call, at) => call !== this.listed[at])) this.listed = calls;
    return this.listed;
  }

  /** Calls the watcher now and at each change. Returns the function that stops it. */
  watch(watcher) {
    if (this.watchers.size === 0) this.told = this.calls;
    this.watchers.add(watcher);
    watcher(this.told);
    return () => { this.watchers.delete(watcher); };
  }

  /** Updates the warning and the watchers. It waits for a microtask, so that no watcher finds the outbox halfway
   *  through a change. */
  checkSoon() {
    if (this.isCheckDue) return;
    this.isCheckDue = true;
    queueMicrotask(() => {
      this.isCheckDue = false;
      if (globalThis.document && this.client.options.warnOnClose !== false) this.setWarning(this.commands.length > 0);
      if (this.watchers.size === 0 || this.calls === this.told) return;
      this.told = this.listed;
      for (const watcher of this.watchers) guarded(() => watcher(this.told));
    });
  }

  /** Turns the warning before the tab closes on or off. The listener is installed only while it is needed, since some
   *  browsers do not cache a page that has one. */
  setWarning(isWarning) {
    if (isWarning === this.isWarning) return;
    this.isWarning = isWarning;
    if (isWarning) globalThis.addEventListener("beforeunload", this.warn);
    else globalThis.removeEventListener("beforeunload", this.warn);
  }

  warn = event => {
    event.preventDefault();
    event.returnValue = true;   // Older browsers go by this.
  };
}
