/** A page's commands for entering and leaving: `presence` and `onLeave`. */

import { TYPE } from "./leftfold-frames.js";
import { isSameUser, nameOf, randomId } from "./leftfold-session.js";
import { LeftfoldError, copyOf, guarded } from "./leftfold-values.js";

/** Reconciles a page's calls of `onLeave` and `presence` with the cluster, which keeps one command for each actor and
 *  name: that of the newest call that is still in effect. */
export class Leaving {
  registrations = new Set();    // of onLeave, oldest first: { name, fields, login }
  /** Of presence, by name: { actor, key, calls, entered, isStale, hasLeft, attempt, stopWatching }. */
  places = new Map();
  page = randomId();

  /** @param {import("./leftfold-client.js").Client} client */
  constructor(client) {
    this.client = client;
  }

  /** Registers a leave command, which the protocol calls a will. Resolves to the function that cancels it, and so puts
   *  the previous registration back into effect. */
  async onLeave(actor, key, command, fields) {
    const { client, registrations } = this;
    const { login } = client.outbox;
    const own = { name: nameOf(actor, key, command), fields: copyOf(fields), login };
    const ownKey = copyOf(key);
    const send = (type, { fields }) => client.requests.ask({ type, actor, key: ownKey, name: command, fields, login });
    const newest = () =>
      [...registrations].findLast(other => other.name === own.name && isSameUser(other.login, login));
    registrations.add(own);
    try {
      await send(TYPE.WILL, own);
    } catch (error) {
      registrations.delete(own);
      throw error;
    }
    return async () => {
      client.requireConnection();
      const wasInEffect = newest() === own;
      registrations.delete(own);
      if (!wasInEffect) return;
      const previous = newest();
      // The next user cannot cancel it, and need not hear of that.
      await send(previous ? TYPE.WILL : TYPE.CANCEL_WILL, previous ?? own).catch(error => {
        if (error.name !== "CallerChanged") throw error;
      });
    };
  }

  /** `call`: { enter, leave, enterFields, leaveFields, entering, fail }. Returns the function that ends it. */
  presence(actor, key, given) {
    const call = { ...given, enterFields: copyOf(given.enterFields), leaveFields: copyOf(given.leaveFields) };
    const name = nameOf(actor, key, call.leave);
    if (!this.places.has(name)) this.places.set(name, { actor, key: copyOf(key), calls: [], entered: null });
    const place = this.places.get(name);
    place.calls.push(call);
    this.reconcileSoon();
    return () => {
      place.calls = place.calls.filter(other => other !== call);
      this.reconcileSoon();
    };
  }

  /** Takes a new page id when the login ends. Nobody reports the old id as connected any more, so its user leaves,
   *  unless the same user enters again. */
  forgetCaller() {
    this.page = randomId();
    for (const place of this.places.values()) {
      this.endAttempt(place);
      place.entered = null;
    }
  }

  /** Repeats all enter commands. The page was out of touch with the cluster, perhaps for longer than the grace
   *  period. */
  enterAgain() {
    for (const place of this.places.values()) place.isStale = true;
    this.reconcile();
  }

  /** Reconciles in a microtask, so that an effect which React runs twice enters only once. */
  reconcileSoon() { queueMicrotask(() => this.reconcile()); }

  /** Leaves the places that have no call left, and enters the others if their newest call is not in effect yet. */
  reconcile() {
    const { client } = this;
    for (const [name, place] of this.places) {
      const call = place.calls.at(-1);
      if (!call) {
        this.places.delete(name);
        this.endAttempt(place);
        this.leave(place);
      } else if (client.ready && client.identified && (call !== place.entered || place.isStale)) {
        this.enter(place, call);
      }
    }
  }

  /** Registers the leave command and sends the enter command. `isRetry` says that the guard has just admitted the user,
   *  who was refused before. Below, a leave command `isMarked` if it has `leaves=True`. */
  async enter(place, call, isRetry = false) {
    const { client } = this;
    const { actor, key } = place;
    const send = (type, name, fields) => client.requests.ask({ type, actor, key, name, fields });
    const register = () => send(TYPE.PRESENT, call.leave, call.leaveFields);
    const isMarked = client.routes.get(`command ${actor} ${call.leave}`)?.[1].leaves;
    this.endAttempt(place);
    const attempt = {};
    Object.assign(place, { entered: call, isStale: false, hasLeft: false, attempt });
    if (call.entering) guarded(call.entering);
    // In this order, a page that dies in between leaves nobody behind. Entering may be what gives the user access, so
    // the cluster checks again afterwards whether a marked command may pass its guard.
    const sent = [register(), send(TYPE.COMMAND, call.enter, call.enterFields), isMarked && register()];
    const error = await Promise.all(sent).then(() => null, error => error);
    const isRepeated = ["Disconnected", "Unknown", "CallerChanged"].includes(error?.name);
    if (error && !isRepeated && place.calls.includes(call)) call.fail(error);
    if (place.attempt !== attempt) return;
    if (error?.name === "Forbidden") this.awaitAccess(place, call, isMarked, isRetry);
    else if (!error && isMarked) {
      this.watch(place, call, isAllowed => {
        if (isAllowed) return;
        this.awaitAccess(place, call, isMarked, false);
        call.fail(new LeftfoldError("Forbidden", `this caller is no longer allowed to call ${call.enter} here`));
      });
    }
  }

  /** Enters once the guard admits the user. If a retry has just failed although the guard had admitted the user,
   *  something else is in the way. So the guard must then refuse once before the next attempt. */
  awaitAccess(place, call, isMarked, isRetry) {
    let mayRetry = !isRetry;
    if (isMarked) this.leave(place);
    this.watch(place, call, isAllowed => {
      if (isAllowed && mayRetry) this.enter(place, call, true);
      mayRetry ||= !isAllowed;
    });
  }

  /** Calls `tell(isAllowed)` with each verdict of the enter command's guard. */
  watch(place, call, tell) {
    place.stopWatching?.();
    place.stopWatching = this.client.subscriptions.watchAccess(place.actor, place.key, { command: call.enter }, tell);
  }

  endAttempt(place) {
    place.stopWatching?.();
    place.attempt = place.stopWatching = null;
  }

  /** Reports that the page has left this place. A failure is ignored, since the leave command still runs once the page
   *  is gone. */
  leave(place) {
    const { actor, key, entered } = place;
    if (!entered || place.hasLeft) return;
    place.hasLeft = true;
    this.client.requests
      .ask({ type: TYPE.ABSENT, actor, key, name: entered.leave, fields: entered.leaveFields })
      .catch(() => {});
  }
}
