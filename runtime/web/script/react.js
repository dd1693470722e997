/** React hooks for leftfold.js; react.d.ts has their types.
 *
 *     const { data: price } = useLive(app.Lot(id), "PriceOf");
 *     const { data: bids, hasMore, loadMore } = usePaginated(app.Lot(id), "Bids", {}, { pageSize: 20 });
 *     useEvents(app.Lot(id), "Sold", sold => notify(sold));
 *     usePresence(app.Lot(id), "Watch", "Unwatch");
 *     const { state, caller } = useStatus(app);
 *     const unsent = usePending(app);
 *
 * Actors and fields are compared by value, so both can be written inline. A null actor subscribes to nothing.
 */

import { useEffect, useRef, useState } from "react";

const ADDRESS = Symbol.for("leftfold.address");
const LOADING = { data: undefined, error: null };
const NO_PAGE = { ...LOADING, hasMore: false, isLoading: false, loadMore() {} };

/** A string that is the same for equal values. */
function fingerprint(value) {
  return JSON.stringify(value, (_, part) => {
    if (typeof part === "bigint") return `${part}n`;
    if (typeof part === "number" && !Number.isFinite(part)) return { number: String(part) };
    return part instanceof Map || part instanceof Set ? [...part] : part;
  });
}

/** The newest result of a subscription. `subscribe(show, options)` starts it, and returns the function that stops it. */
function useSubscription(actor, request, loading, subscribe) {
  const [client, ...address] = actor?.[ADDRESS] ?? [];
  const subject = fingerprint([address, request]);
  const [latest, setLatest] = useState(null);
  useEffect(() => {
    const show = result => setLatest({ client, subject, result: { ...loading, ...result } });
    const stop = actor && subscribe(show, { error: error => show({ error }), reset: () => setLatest(null) });
    return () => {
      if (stop) stop();
      setLatest(null); // Another user may be logged in when this query is next asked for.
    };
  }, [client, subject]);
  // The answer to an earlier query must not be shown for this one.
  return latest?.subject === subject && latest.client === client ? latest.result : loading;
}

export function useLive(actor, query, fields = {}) {
  return useSubscription(actor, [query, fields], LOADING,
    (show, options) => actor.live(query, fields, data => show({ data }), options));
}

export function usePaginated(actor, query, fields = {}, { pageSize, cursor } = {}) {
  return useSubscription(actor, [query, fields, pageSize, Boolean(cursor)], NO_PAGE, (show, { error, reset }) => {
    let loadError = null;       // It comes with the items so far, which must stay.
    const render = (data, page) => {
      loadError = page.error;
      show({ data, ...page });
    };
    return actor.paginate(query, fields, render, { pageSize, cursor, reset, error: failure => failure === loadError || error(failure) });
  });
}

export function usePending(app) {
  const [pending, setPending] = useState([]);
  useEffect(() => app.onPending(setPending), [app]);
  return pending;
}

export function useEvents(actor, event, listener, options = {}) {
  const [client, ...address] = actor?.[ADDRESS] ?? [];
  const subject = fingerprint([address, event]);
  const callbacks = useRef(null);
  const seen = useRef(null);
  useEffect(() => { callbacks.current = { ...options, listener }; });
  useEffect(() => {
    // React may run an effect again with the same state. It then resumes, so that no event arrives twice.
    if (seen.current?.subject !== subject || seen.current.client !== client) seen.current = { client, subject, after: options.after };
    const resume = seen.current;
    return actor?.on(event, (message, at, key) => {
      resume.after = at;
      callbacks.current.listener(message, at, key);
    }, {
      after: resume.after,
      last: options.last,
      gap: options.gap && (() => callbacks.current.gap?.()),
      access: options.access && (isAllowed => callbacks.current.access?.(isAllowed)),
      error: options.error && (error => callbacks.current.error?.(error)),
      reset: options.reset && (() => {
        resume.after = undefined;
        callbacks.current.reset?.();
      }),
    });
  }, [client, subject]);
}

export function usePresence(actor, enter, leave, { enterFields, leaveFields } = {}) {
  const [client, ...address] = actor?.[ADDRESS] ?? [];
  const subject = fingerprint([address, enter, leave, enterFields, leaveFields]);
  const [error, setError] = useState(null);
  useEffect(() => {
    const stop = actor?.presence(enter, leave, { enterFields, leaveFields, error: setError, entering: () => setError(null) });
    return () => {
      stop?.();
      setError(null);
    };
  }, [client, subject]);
  return { error };
}

export function useStatus(app) {
  const [status, setStatus] = useState({ state: "reconnecting", why: "", caller: null, isLoggedOut: false });
  useEffect(() => {
    const stop = app.status((state, why) => setStatus({ state, why, caller: app.caller, isLoggedOut: app.isLoggedOut }));
    return () => { stop(); };
  }, [app]);
  return status;
}
