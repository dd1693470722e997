/** A page's subscriptions, which start again on each connection: to events, to a guard's verdicts, and to queries.
 *
 * A subscription has `begin()`, which asks the web server for it, `reset()` for the end of a login, `fail(error)`, and
 * the page's `options`. Events arrive once each and in order, or else the page is told of the gap. leftfold-live.js
 * draws the answers of queries.
 */

import {
  LeftfoldError,
  copyOf,
  decodeKey,
  deduplicated,
  encodeKey,
  guarded,
  hex,
  reporter,
  settle,
} from "./leftfold-values.js";

export const ALL_KEYS = Symbol("all keys");

export class Subscriptions {
  byNumber = new Map();

  /** @param {import("./leftfold-client.js").Client} client */
  constructor(client) {
    this.client = client;
  }

  /** Returns a copy, since a callback may start or stop subscriptions. */
  all() { return [...this.byNumber.values()]; }

  get(number) { return this.byNumber.get(number); }

  /** Calls `tell(isAllowed)` with each verdict of the guard of a command, or of an event. */
  watchAccess(actor, key, { command = null, event = null }, tell, fail = _error => {}) {
    const subscription = {
      fail,
      options: {},
      reset() {},
      begin: () => {
        const { id, key: kind } = this.client.actors.get(actor);
        const message = command ? Number(this.client.routes.get(`command ${actor} ${command}`)[0]) : 0;
        const route = this.client.routes.get(`event ${actor} ${event}`);
        this.client.text({
          type: "access",
          number: subscription.number,
          actor: id,
          key: hex(encodeKey(kind, key, actor)),
          message,
          event: route ? Number(route[0]) : undefined,
        });
      },
      take: ({ error }) => {
        if (!error || error.name === "Forbidden") tell(!error);
        else fail(error);
      },
    };
    return this.subscribe(subscription);
  }

  /** Subscribes to an event, and returns the function that stops the subscription. */
  on(actor, key, name, listener, options = {}) {
    const { last = 0, gap, error, reset, access } = options;
    let { after } = options;
    const report = reporter(error), tell = access && deduplicated(access);
    if (key !== ALL_KEYS) key = copyOf(key);
    const subscription = {
      after: null, last, listener, gap, name,
      fail: failure => (tell && failure.name === "Forbidden" ? tell(false) : report(failure)),
      onSubscribed: () => key === ALL_KEYS && tell?.(true),
      options: { error, reset },
      reset: () => {
        if (!reset || !subscription.after) return;
        subscription.after = null;
        guarded(reset);
      },
      startOver: () => {
        if (!subscription.after) return;
        subscription.reset();
        subscription.after = null;
        if (gap || !reset) this.tellGap(subscription, "the cluster was replaced");
      },
      begin: () => {
        const from = after && /^([0-9a-f]+):(\d+)\.(\d+)\.(\d+)$/.exec(after);
        if (after && !from) {
          throw new TypeError(`${after} is not a valid position: pass one that a callback has received`);
        }
        after = null;
        if (from && this.client.cluster.startsWith(from[1])) subscription.after = from.slice(2).map(Number);
        else if (from) this.tellGap(subscription, "its position is from another cluster");
        const entry = this.client.routes.get(`event ${actor} ${name}`);
        if (!entry) {
          throw new TypeError(
            `${actor} has no event ${name} for browsers: give it web=True, or list it in App(web=[...])`,
          );
        }
        const { id, key: kind } = this.client.actors.get(actor);
        subscription.kind = kind;
        this.client.text({ type: "subscribe", number: subscription.number, actor: id, message: Number(entry[0]),
          key: key === ALL_KEYS ? null : hex(encodeKey(kind, key, actor)),
          after: subscription.after, last: subscription.last });
      },
    };
    const stop = this.subscribe(subscription);
    // Whatever else is wrong, the subscription itself reports.
    const failWatch = failure => failure.name === "TooManyRequests" && report(failure);
    const isWatched = tell && key !== ALL_KEYS;
    const stopWatching = isWatched ? this.watchAccess(actor, key, { event: name }, tell, failWatch) : null;
    return () => {
      stop();
      stopWatching?.();
    };
  }

  /** Asks the web server for a subscription. Its names are looked up anew on each connection, since the app may have
   *  been upgraded. */
  start(subscription) {
    // A callback may just have stopped it, or changed the login.
    if (!this.byNumber.has(subscription.number) || !this.client.subscribing) return;
    subscription.isStarted = true;
    try { subscription.begin(); } catch (error) { subscription.fail(error); }
  }

  /** Returns the function that stops it. */
  subscribe(subscription) {
    const number = this.client.nextNumber();
    this.byNumber.set(number, Object.assign(subscription, { number }));
    if (this.client.hasEnded) subscription.fail(new LeftfoldError("Disconnected", this.client.reason));
    else if (this.client.subscribing) this.start(subscription);
    else this.client.tellLoggedOut(subscription);
    return () => this.stop(number);
  }

  stop(number) {
    if (this.byNumber.delete(number) && this.client.subscribing) this.client.text({ type: "stop", number });
  }

  subscribed(subscription, { after, gap }) {
    subscription.after = after;
    subscription.onSubscribed();
    if (gap) this.tellGap(subscription, "some events are no longer retained");
  }

  tellGap({ gap, fail, name }, reason) {
    if (gap) guarded(gap);
    else fail(new LeftfoldError("EventsLost", `${name}: ${reason}`));
  }

  takeEvents({ number, events }) {
    const { client } = this;
    const { socket } = client;
    const subscription = this.get(number);
    for (const { id, position, key, body } of events) {
      // The listener may have stopped the subscription, or ended the login.
      if (client.socket !== socket || !this.byNumber.has(number)) return;
      subscription.after = position;
      const read = () => [client.decoder(id, body)(), decodeKey(subscription.kind, key, client.options.bigint)];
      const resolve = ([event, source]) =>
        guarded(() => subscription.listener(event, client.position(position), source));
      settle({ resolve, reject: subscription.fail }, null, read);
    }
  }
}
