/** Draws the answers of a page's live queries, with the optimistic changes that they do not reflect yet. */

import { TYPE } from "./leftfold-frames.js";
import { nameOf } from "./leftfold-session.js";
import { copyOf, deduplicated, guarded, patched, reporter, settle } from "./leftfold-values.js";

const PAGE_SIZE = 50;
const END = 0xffffffff;
export const ADDRESS = Symbol.for("leftfold.address"); // by which react.js compares actors

export class Live {
  changes = [];                 // optimistic, in order: { command, subject, change }
  syncs = [];                   // { index, resolve, reject }

  constructor(client) {
    this.client = client;
  }

  takeAnswer(type, { id, number, index, ordinal, error, body }) {
    const { client } = this;
    const subscription = client.subscriptions.get(number);
    if (!subscription) return;
    // In place of an ordinal, a patch has the number of the live query whose last answer it changes.
    if (type === TYPE.PATCHED) body = patched(client.subscriptions.get(ordinal).received, body);
    subscription.received = body;
    subscription.take({ error, read: client.decoder(id, body), index, at: client.position([index, END, END]) });
  }

  takeSynced(reached) {
    for (const { index, resolve } of this.syncs) if (index <= reached) resolve();
    this.syncs = this.syncs.filter(({ index }) => index > reached);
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
    try {
      this.client.require("synced");
      this.client.text({ type: "sync", index: sync.index });
    } catch (error) {
      this.syncs = this.syncs.filter(other => other !== sync);
      sync.reject(error);
    }
  }

  // Optimistic updates

  changesOf(command, optimistic) {
    const changes = [];
    optimistic((actor, query, change) => {
      const [client, name, key] = actor?.[ADDRESS] ?? [];
      if (client !== this.client || key === undefined || typeof change !== "function") {
        throw new TypeError('an optimistic update names an actor and a query, as in update(app.Lot("lamp"), "price", price => price + 1)');
      }
      if (this.client.routes && !this.client.routes.has(`query ${name} ${query}`)) throw new TypeError(`${name} has no query ${query} for browsers`);
      changes.push({ command, subject: nameOf(name, key, query), change });
    });
    return changes;
  }

  /** They last until the command fails, or until the live queries reflect it, which may not change their answers. */
  showChanges(command, changes) {
    const { resolve, reject } = command;
    const remove = () => {
      this.changes = this.changes.filter(change => change.command !== command);
      this.drawSoon();
    };
    command.resolve = reply => {
      this.synced(command.index).then(remove, remove);
      this.drawSoon();
      resolve(reply);
    };
    command.reject = error => {
      remove();
      reject(error);
    };
    this.changes.push(...changes);
    this.drawSoon();
  }

  /** Before the next frame, and once for many commands. */
  drawSoon() {
    if (this.drawing) return;
    this.drawing = true;
    queueMicrotask(() => {
      this.drawing = false;
      for (const subscription of this.client.subscriptions.all()) subscription.draw?.();
    });
  }

  // Lists

  /** The first items of a query that takes a `limit`. They are one answer, so they have no gap and no duplicate; to
   *  load more, a live query with a higher limit takes over. */
  paginate(actor, key, name, fields, render, { pageSize = PAGE_SIZE, ...options } = {}) {
    const given = copyOf(fields ?? {}), access = options.access && deduplicated(options.access);
    let shown = null, loading = null, isStopped = false;
    const load = count => {
      if (!Number.isSafeInteger(count) || count <= (shown?.count ?? 0)) throw new RangeError("a page has a positive whole number of items");
      // One item more says whether there are more.
      const fields = Object.assign(copyOf(given), { limit: count + 1 });
      const live = loading = new LiveQuery(this.client, actor, key, name, fields, items => {
        if (items !== null && !Array.isArray(items)) return live.fail(new TypeError(`${name} must return a list to be paginated`));
        const hasMore = items?.length > count, isLoading = loading !== null;
        const loadMore = (more = pageSize) => {
          if (!hasMore || loading || isStopped || shown !== live) return;
          // As an event handler, it gets the event.
          load(count + (typeof more === "number" ? more : pageSize));
          live.redrawSoon();
        };
        render(items && items.slice(0, count), { hasMore, isLoading, loadMore });
      }, { ...options, access });
      live.count = count;
      live.former = shown;
      live.onAnswer = error => {
        if (loading !== live) return;
        loading = null;
        if (shown && error && !["NoSuchActor", "Forbidden"].includes(error.name)) {
          live.stop();          // The items so far stay, as when the longer list is too large.
          shown.redrawSoon();
          live.fail(error);
          return;
        }
        shown?.stop();
        [shown, live.former] = [live, null];
      };
      live.stop = this.client.subscriptions.subscribe(live);
    };
    load(pageSize);
    return () => {
      isStopped = true;
      loading?.stop();
      shown?.stop();
    };
  }
}

/** A subscription to a query, which draws its newest answer with the optimistic changes that this does not reflect. */
export class LiveQuery {
  received = null;              // the body of the newest answer, which a patch refers to
  answer = null;                // the newest: { error, read, index, at }
  shown = null;                 // { answer, changes }
  former = null;                // a live query whose answer the first one probably resembles

  constructor(client, actor, key, name, fields, render, { error, reset, access } = {}) {
    Object.assign(this, { client, actor, name, render, key: copyOf(key), fields: copyOf(fields ?? {}) });
    this.subject = nameOf(actor, key, name);
    this.options = { error, reset };
    this.fail = reporter(error);
    this.tell = access && deduplicated(access);
  }

  begin() {
    const { client } = this, call = client.requests.encode("query", this.actor, this.key, this.name, this.fields);
    if (client.features.includes("patches")) client.send(client.request(TYPE.PATCHED, call.id, this.number, call, this.former?.number));
    else client.send(client.request(TYPE.LIVE, call.id, this.number, call));
  }

  reset() {
    const at = this.answer?.at;
    this.answer = this.shown = null;
    if (at) guarded(this.options.reset ?? (() => this.render(null, at)));
  }

  take(answer) {
    const { client } = this, { socket } = client, isForbidden = answer.error?.name === "Forbidden";
    // A user whose access has ended must not keep the last answer either.
    if (isForbidden) (this.former ?? this).reset();
    this.onAnswer?.(answer.error);
    this.tell?.(!isForbidden);
    if ((isForbidden && this.tell) || client.socket !== socket || !client.subscriptions.get(this.number)) return;
    this.answer = answer;
    this.draw();
  }

  redrawSoon() {
    this.shown = null;
    this.client.live.drawSoon();
  }

  draw() {
    const { shown } = this;
    if (!this.answer) return;
    const pending = this.client.live.changes.filter(({ subject }) => subject === this.subject);
    // After a reconnect, only the reply to a command can say whether the newest answer reflects it.
    const isUnclear = shown && !this.answer.error && pending.some(({ command }) => command.isInDoubt);
    const answer = isUnclear ? shown.answer : this.answer, { error, read, index, at } = answer;
    const failure = error?.name === "NoSuchActor" ? null : error;
    const changes = failure ? [] : pending.filter(({ command }) => (command.index ?? Infinity) > index);
    const isShown = shown?.answer === answer && shown.changes.length === changes.length;
    if (isShown && changes.every((change, at) => change === shown.changes[at])) return;
    this.shown = { answer, changes };
    settle({ resolve: value => guarded(() => this.render(value, at)), reject: this.fail }, failure, () => {
      let value = error ? null : read(); // Decoded anew, so that a change may modify it.
      for (const { change } of changes) {
        guarded(() => {
          const changed = change(value, this.fields);
          if (changed !== undefined) value = changed;
        });
      }
      return value;
    });
  }
}
