/** Decides when a page draws the answers of its live queries, and with which optimistic changes.
 *
 * Guarantees: all views (leftfold-views.js) show the same log index, which never goes back, and they are drawn in one
 * task. An optimistic change is drawn until that index reaches its command, and never with an answer that reflects it.
 *
 * The web server sends answers that agree. The page still keeps showing the earlier ones
 * - after a reconnect, until every view has its answer again, and the web server has caught up with the page;
 * - while it cannot tell whether they reflect a command, because the reply was lost;
 * - while a list fetches items that it has shown before.
 */

import { TYPE } from "./leftfold-frames.js";
import { nameOf } from "./leftfold-session.js";
import { patched } from "./leftfold-values.js";

const END = 0xffffffff;         // as an ordinal or an event's number: after all others of the same log entry
export const ADDRESS = Symbol.for("leftfold.address"); // by which react.js compares actors

export class Live {
  views = new Set();
  changes = [];                 // optimistic, in order: { command, subject, change }
  syncs = [];                   // the calls of `synced`: { index, isReached, resolve, reject }
  receivedIndex = 0;            // at which the answers of this connection are valid
  shownIndex = 0;               // at which the views are valid
  isCatchingUp = false;         // whether the web server has been asked to report when it reaches `shownIndex`
  isUpdateDue = false;

  /** @param {import("./leftfold-client.js").Client} client */
  constructor(client) {
    this.client = client;
  }

  /** Returns the function that stops the view. */
  open(view) {
    this.views.add(view);
    view.start();
    if (this.changes.length) this.updateSoon(); // One of them may supply its answer.
    return () => {
      this.views.delete(view);
      view.stop();
      this.updateSoon();        // The others may have been waiting for it.
    };
  }

  // From the connection

  beginConnection() {
    this.receivedIndex = 0;
    this.isCatchingUp = false;
  }

  /** Forgets the log indexes, which mean something else in another cluster. It also drops the optimistic changes of
   *  numbered commands, which that cluster will never run. */
  changeCluster() {
    this.shownIndex = 0;
    this.changes = this.changes.filter(({ command }) => !command.number);
    for (const sync of this.syncs) sync.index = 0;
  }

  /** Takes the live answers of one WebSocket message. */
  takeAnswers(answers) {
    const { client } = this;
    const { socket, subscriptions } = client;
    for (const { type, id, number, index, ordinal, error, body } of answers) {
      const subscription = subscriptions.get(number);
      if (!subscription) continue;
      // In place of an ordinal, a patch has the number of the live query whose last answer it changes.
      subscription.received = type === TYPE.PATCHED ? patched(subscriptions.get(ordinal).received, body) : body;
      const read = client.decoder(id, subscription.received);
      subscription.take({ error, read, index, at: client.position([index, END, END]) });
      if (client.socket !== socket) return; // A callback has ended the login.
    }
    this.takeIndex(Math.max(...answers.map(({ index }) => index)));
  }

  takeSynced(index) {
    for (const sync of this.syncs) sync.isReached ||= sync.index <= index;
    this.isCatchingUp = false;
    this.takeIndex(index);
  }

  /** Notes the log index of the answers that have arrived, and draws. The index is 0 for answers that do not depend on
   *  the state. */
  takeIndex(index) {
    if (index > 0) this.receivedIndex = index;
    this.update();
  }

  // Drawing

  /** Updates before the next frame, and once for many commands. */
  updateSoon() {
    if (this.isUpdateDue) return;
    this.isUpdateDue = true;
    queueMicrotask(() => {
      this.isUpdateDue = false;
      this.update();
    });
  }

  update() {
    if (this.prepare()) this.advance();
    for (const view of this.views) view.draw();
  }

  /** Asks for whatever is missing to show `receivedIndex`. Returns whether nothing is. */
  prepare() {
    if (!this.client.subscribing) return false;
    if (this.receivedIndex < this.shownIndex) {
      if (!this.isCatchingUp) this.client.text({ type: "sync", index: this.shownIndex });
      this.isCatchingUp = true;
      return false;
    }
    const views = [...this.views];
    const isUnclear = ({ command, subject }) => command.isInDoubt && views.some(view => view.subject === subject);
    if (this.receivedIndex > this.shownIndex && this.changes.some(isUnclear)) return false;
    for (const view of views) view.prepare();
    return views.every(view => view.isReady);
  }

  /** Moves all views to the answers at `receivedIndex`, and resolves the calls of `synced` that have been reached. */
  advance() {
    this.shownIndex = this.receivedIndex;
    for (const view of this.views) view.advance();
    for (const { isReached, resolve } of this.syncs) if (isReached) resolve();
    this.syncs = this.syncs.filter(({ isReached }) => !isReached);
  }

  /** Resolves once the live queries reflect the log up to this index. */
  synced(index = this.client.requests.written) {
    return new Promise((resolve, reject) => {
      this.client.requireConnection();
      this.syncs.push({ index, resolve, reject });
      if (this.client.ready) this.sendSync(this.syncs.at(-1));
    });
  }

  sendSync(sync) {
    this.client.text({ type: "sync", index: sync.index });
  }

  // Optimistic updates

  /** Calls the page's `optimistic` function for a command, and returns the changes that it has asked for. */
  changesOf(command, optimistic) {
    const changes = [];
    optimistic((actor, query, change) => {
      const [client, name, key] = actor?.[ADDRESS] ?? [];
      if (client !== this.client || key === undefined || typeof change !== "function") {
        const example = 'update(app.Lot("lamp"), "price", price => price + 1)';
        throw new TypeError(`an optimistic update names an actor and a query, as in ${example}`);
      }
      if (this.client.routes && !this.client.routes.has(`query ${name} ${query}`)) {
        throw new TypeError(`${name} has no query ${query} for browsers`);
      }
      changes.push({ command, subject: nameOf(name, key, query), change });
    });
    return changes;
  }

  /** Shows a command's optimistic changes until the command fails, or until the live queries reflect it. The command
   *  may leave their answers as they are, so the page asks the web server when that point is reached. */
  showChanges(command, changes) {
    const { resolve, reject } = command;
    const remove = () => {
      this.changes = this.changes.filter(change => change.command !== command);
      this.updateSoon();
    };
    command.resolve = reply => {
      this.synced(command.index).then(remove, remove);
      this.updateSoon();
      resolve(reply);
    };
    command.reject = error => {
      remove();
      reject(error);
    };
    this.changes.push(...changes);
    this.updateSoon();
  }

  /** The current user's changes to a query that the views do not reflect. */
  changesFor(subject) {
    const isShown = command =>
      (command.index ?? Infinity) > this.shownIndex && this.client.outbox.isOfCurrentUser(command);
    return this.changes.filter(change => change.subject === subject && isShown(change.command));
  }
}
