/** The client of leftfold for browsers.
 *
 *     import { connect } from "/leftfold.js";
 *     const exchange = connect({ token });
 *     const book = exchange.OrderBook("BTC");
 *     const placed = await book.ask("Limit", { order_id: 7, side: "buy", price: 100, quantity: 5 });
 *     const stop = book.live("DepthOf", { levels: 10 }, depth => draw(depth));
 *     book.on("Traded", (trade, at) => show(trade), { last: 30 });
 *     exchange.status((state, reason) => { banner.hidden = state === "live"; });
 *
 * This file has the calls that pages use. leftfold-client.js has the connection, and leads to the other parts.
 *
 * The web server describes the messages and their types. Values are never rounded: an
 * integer that a number cannot hold is an error, unless connect({ bigint: true }) asks for BigInt.
 */

import { Client } from "./leftfold-client.js";
import { TYPE } from "./leftfold-frames.js";
import { CursorList, LimitList } from "./leftfold-lists.js";
import { ADDRESS } from "./leftfold-live.js";
import { ALL_KEYS } from "./leftfold-subscriptions.js";
import { LeftfoldError, reporter } from "./leftfold-values.js";
import { View } from "./leftfold-views.js";

export { LeftfoldError };

const PATH = "/leftfold";
const KEYLESS = "App";                  // the actor of commands and queries without a key

/** Next to this script, if the page's own server has served it, so that a path prefix works. Else at the root. */
function defaultUrls() {
  const script = new URL(import.meta.url, location.href);
  const isServed =
    script.origin === location.origin && /^(?!.*\/(node_modules|@fs)\/).*\/leftfold\.js$/.test(script.pathname);
  const paths = new Set([isServed ? script.pathname.slice(0, -".js".length) : PATH, PATH]);
  return [...paths].map(path => new URL(path, location.href).href.replace(/^http/, "ws"));
}

/** @param {Client} client */
function actorOf(client, name) {
  const actor = key => ({
    [ADDRESS]: [client, name, key],
    ask: (command, fields, options) => {
      client.leaving.reconcile(); // The command may depend on a presence that has just begun.
      return client.requests.ask(
        { type: TYPE.COMMAND, actor: name, key, name: command, fields, isAsked: true },
        options?.optimistic,
      );
    },
    query: (query, fields) => client.requests.query(name, key, query, fields),
    live: (query, fields, render, options) =>
      client.live.open(new View(client, { actor: name, key, name: query, fields }, render, options)),
    paginate: (query, fields, render, options) => {
      const List = options?.cursor ? CursorList : LimitList;
      return client.live.open(new List(client, { actor: name, key, name: query, fields }, render, options));
    },
    onLeave: (command, fields) => client.leaving.onLeave(name, key, command, fields),
    presence: (enter, leave, options = {}) => {
      const { error, ...fields } = options;
      return client.leaving.presence(name, key, { enter, leave, ...fields, fail: reporter(error) });
    },
    on: (event, listener, options) => client.subscriptions.on(name, key, event, listener, options),
  });
  actor[ADDRESS] = [client, name];
  actor.on = (event, listener, options) => client.subscriptions.on(name, ALL_KEYS, event, listener, options);
  return actor;
}

/** Connect to the web server that the page came from, or to `url` (one, or several that serve the same cluster).
 *  leftfold.d.ts describes the options and the result. */
export function connect(options = {}) {
  const client = new Client([options.url ?? defaultUrls()].flat(), options);
  const members = {
    ...actorOf(client, KEYLESS)(new Uint8Array()),
    /** Call the watcher now and at each change: "live", "reconnecting", "behind" (events or replies come late)
     *  or "lost", with the reason. */
    status(watcher) {
      client.watchers.add(watcher);
      watcher(client.state, client.reason);
      return () => client.watchers.delete(watcher);
    },
    get caller() { return client.identified && client.caller || null; },
    get isLoggedOut() { return client.refusals > 0; },
    get pending() { return client.pending.calls; },
    onPending: watcher => client.pending.watch(watcher),
    get isOutdated() { return client.releases.isOutdated; },
    onOutdated: watcher => client.releases.watch(watcher),
    renew: () => client.renew(),
    synced: () => client.live.synced(),
    close: () => client.close(),
    actor: name => actorOf(client, name),
  };
  return new Proxy(members, {
    get: (own, name) => (typeof name === "string" && /^[A-Z]/.test(name) ? actorOf(client, name) : own[name]),
  });
}
