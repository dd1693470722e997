/** A view is what one call of `live` or `paginate` shows. It gets its answers from feeds, which are live queries at the
 * web server. leftfold-live.js decides when it moves on to them.
 *
 * An answer is { error, read, index, at }, where `read()` returns a new copy of its value.
 *
 * Guarantees: each optimistic change gets a copy of its own. The parts of a value that have not changed since the last
 * draw are the same objects as then.
 */

import { TYPE } from "./leftfold-frames.js";
import { clone, kindOf, reuse } from "./leftfold-identity.js";
import { nameOf } from "./leftfold-session.js";
import { copyOf, deduplicated, guarded, reporter, settle } from "./leftfold-values.js";

/** Stands in for the first answer, while an optimistic change supplies its value. */
const SUPPLIED = { error: null, read: () => null, index: 0, at: "" };
/** Stands for the answer to another query, which the page still shows. */
const PREVIOUS = { ...SUPPLIED };

/** A subscription to a query. */
export class Feed {
  number = 0;                   // of the subscription
  received = null;              // the body of the newest answer, which a patch refers to
  answer = null;                // the newest of this connection
  hasFailed = false;            // whether it could not be started, so that no answer will come
  similar = null;               // the number of a feed whose answer the first one probably resembles

  constructor(view, fields) {
    this.view = view;
    this.fields = fields;
  }

  /** Only the first feed has the page's callbacks, so that the page hears of a logout once. */
  get options() { return this === this.view.feeds[0] ? this.view.options : {}; }

  begin() {
    const { client, actor, key, name } = this.view;
    this.take(null);
    this.hasFailed = false;
    const call = client.requests.encode("query", actor, key, name, this.fields);
    client.send(client.request(TYPE.PATCHED, call.id, this.number, call, this.similar ?? 0));
  }

  take(answer) {
    this.answer = answer;
    this.view.hasNews = true;
  }

  fail = error => {
    this.hasFailed = true;
    this.view.fail(error);
  };

  reset() { this.view.reset(); }
}

export class View {
  feeds = [];
  hasNews = false;              // whether a feed has changed since `prepared` was made
  prepared = null;              // the answer that the feeds make; null while one is missing
  answer = null;                // the answer to show
  drawn = null;                 // what was drawn last: { answer, changes }
  value = undefined;            // what `render` got last

  /** @param {import("./leftfold-client.js").Client} client */
  constructor(client, { actor, key, name, fields }, render, options = {}) {
    const { error, reset, access, keepPrevious } = options;
    this.client = client;
    this.actor = actor;
    this.key = copyOf(key);
    this.name = name;
    this.fields = copyOf(fields ?? {});
    this.render = render;
    this.subject = nameOf(actor, key, name);
    this.options = { error, reset };
    this.fail = reporter(error);
    this.tellAccess = access && deduplicated(access);
    if (keepPrevious) this.drawn = { answer: PREVIOUS, changes: [] };
  }

  start() { this.openFeed(new Feed(this, this.fields)); }

  stop() {
    for (const feed of this.feeds) this.closeFeed(feed);
    this.answer = null;
  }

  openFeed(feed) {
    this.feeds.push(feed);
    this.client.subscriptions.subscribe(feed);
    return feed;
  }

  closeFeed(feed) {
    this.feeds = this.feeds.filter(other => other !== feed);
    this.client.subscriptions.stop(feed.number);
  }

  // Moving on

  prepare() {
    if (!this.hasNews) return;
    this.prepared = this.combine();
    this.hasNews = false;
  }

  combine() { return this.feeds[0].answer; }

  /** Whether the page can move on without leaving this view behind. */
  get isReady() { return this.prepared !== null || (this.answer === null && !this.isSupplied) || this.hasFailed; }

  get hasFailed() { return this.feeds.some(feed => feed.hasFailed); }

  get isSupplied() { return this.drawn?.answer === SUPPLIED; }

  advance() { this.answer = this.prepared ?? this.answer; }

  /** Drops the answer and erases it, since the login has ended. */
  reset() {
    this.prepared = this.answer = null;
    this.erase();
  }

  // Drawing

  /** Takes what was drawn off the screen. */
  erase() {
    const answer = this.drawn?.answer;
    this.drawn = null;
    this.value = undefined;
    const isErased = !answer || (answer.error?.name === "Forbidden" && this.tellAccess);
    if (!isErased) guarded(this.options.reset ?? (() => this.show(null, { at: answer.at })));
  }

  draw() {
    const supplying = this.supplyingChanges();
    if (supplying.length) this.drawSupplied(supplying);
    else if (this.answer) this.drawAnswer(this.answer);
    else if (this.isSupplied) this.erase();
  }

  /** The optimistic changes that make up a value before the first answer has arrived. They begin at the first change
   *  whose function takes no parameter, and so needs no answer. A guard usually refuses an actor that does not exist
   *  yet, so its refusal does not count as the first answer. */
  supplyingChanges() {
    const hasDrawnAnswer = this.drawn && !this.isSupplied && this.drawn.answer !== PREVIOUS;
    const hasAnswer = this.answer && this.answer.error?.name !== "Forbidden";
    if (hasDrawnAnswer || hasAnswer || this.hasFailed) return [];
    const changes = this.client.live.changesFor(this.subject);
    const first = changes.findIndex(({ change }) => change.length === 0);
    return first < 0 ? [] : changes.slice(first);
  }

  drawSupplied(changes) {
    if (this.isDrawn(SUPPLIED, changes)) return;
    this.drawn = { answer: SUPPLIED, changes };
    this.value = reuse(this.value, this.changedValue(SUPPLIED, changes));
    guarded(() => this.show(this.value, SUPPLIED));
  }

  drawAnswer(answer) {
    const failure = answer.error?.name === "NoSuchActor" ? null : answer.error;
    const changes = failure ? [] : this.client.live.changesFor(this.subject);
    if (this.isDrawn(answer, changes)) return;
    const isForbidden = failure?.name === "Forbidden";
    if (isForbidden) this.erase(); // A user whose access has ended must not keep the last answer either.
    if (failure?.name !== "Unavailable") this.tellAccess?.(!isForbidden); // Otherwise its guard has no verdict.
    if (this.answer !== answer) return; // A callback has stopped the view, or ended the login.
    this.drawn = { answer, changes };
    if (isForbidden && this.tellAccess) return;
    const resolve = value => {
      this.value = value;
      guarded(() => this.show(value, answer));
    };
    settle({ resolve, reject: this.fail }, failure, () => reuse(this.value, this.changedValue(answer, changes)));
  }

  isDrawn(answer, changes) {
    const { drawn } = this;
    return (
      drawn?.answer === answer &&
      drawn.changes.length === changes.length &&
      changes.every((change, at) => change === drawn.changes[at])
    );
  }

  changedValue(answer, changes) { return applyChanges(answer.error ? null : answer.read(), changes, this.fields); }

  show(value, answer) { this.render(value, answer.at); }
}

/** Returns a value with these optimistic changes, which shares no object with them.
 *  A change that throws has no effect. */
export function applyChanges(value, changes, fields) {
  for (const { change } of changes) {
    guarded(() => {
      const draft = clone(value);
      const returned = change(draft, copyOf(fields));
      value = clone(isReplacement(returned, draft) ? returned : draft);
    });
  }
  return value;
}

/** Whether a change has returned a new value for the answer. One that modifies its answer may return something else by
 *  accident, as `all => all.push(item)` does. */
function isReplacement(returned, draft) {
  if (returned === undefined) return false;
  return returned === null || kindOf(draft) === "scalar" || kindOf(returned) === kindOf(draft);
}
