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

import { useEffect, useMemo, useRef, useState } from "react";

const ADDRESS = Symbol.for("leftfold.address");
const LOADING = { data: undefined, error: null, isStale: false };
const NO_PAGE = { ...LOADING, hasMore: false, isLoading: false, loadMore() {} };

/** A string that is the same for equal values. */
function fingerprint(value) {
  return JSON.stringify(value, (_, part) => {
    if (typeof part === "bigint") return `${part}n`;
    if (typeof part === "number" && !Number.isFinite(part)) return { number: String(part) };
    return part instanceof Map || part instanceof Set ? [...part] : part;
  });
}

/** The newest result of a query. `subscribe(show, options)` starts it, and returns the function that stops it. */
function useQuery({ actor, query, request, keepPrevious, loading }, subscribe) {
  const [client, actorName, key] = actor?.[ADDRESS] ?? [];
  const source = fingerprint([actorName, query]);
  const subject = fingerprint([source, key, request]);
  const [latest, setLatest] = useState(null);
  useEffect(() => {
    const reset = () => setLatest(null);
    if (!actor) return reset();
    const show = result =>
      setLatest({ client, source, subject, endedLogins: client.endedLogins, result: { ...loading, ...result } });
    // The option may be turned on while this query waits for its answer, so `reset` is needed in any case.
    const stop = subscribe(show, { error: error => show({ error }), reset, keepPrevious: true });
    return () => {
      stop();
      setLatest(last => last && { ...last, subject: null }); // It is stale even if the same query is asked for again.
    };
  }, [client, subject]);
  const isOfThisLogin = latest && latest.client === client && latest.endedLogins === client.endedLogins;
  if (!isOfThisLogin) return loading;
  if (latest.subject === subject) return latest.result;
  const { data, hasMore } = latest.result;
  if (!keepPrevious || latest.source !== source || data === undefined) return loading;
  return { ...loading, ...hasMore && { hasMore }, data, isStale: true };
}

export function useLive(actor, query, fields = {}, { keepPrevious = false } = {}) {
  return useQuery({ actor, query, request: fields, keepPrevious, loading: LOADING },
    (show, options) => actor.live(query, fields, data => show({ data }), options));
}

export function usePaginated(actor, query, fields = {}, options = {}) {
  const { pageSize, cursor, keepPrevious } = options;
  const request = [fields, pageSize, Boolean(cursor)];
  return useQuery({ actor, query, request, keepPrevious, loading: NO_PAGE }, (show, liveOptions) => {
    let loadError = null;       // It comes with the items so far, which must stay.
    const render = (data, page) => {
      loadError = page.error;
      show({ data, ...page });
    };
    const error = failure => failure === loadError || liveOptions.error(failure);
    return actor.paginate(query, fields, render, { ...liveOptions, pageSize, cursor, error });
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
    if (seen.current?.subject !== subject || seen.current.client !== client) {
      seen.current = { client, subject, after: options.after };
    }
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

export function usePresence(actor, enter, leave, options = {}) {
  const { enterFields, leaveFields } = options;
  const [client, ...address] = actor?.[ADDRESS] ?? [];
  const subject = fingerprint([address, enter, leave, enterFields, leaveFields]);
  const [error, setError] = useState(null);
  useEffect(() => {
    const stop = actor?.presence(enter, leave, {
      enterFields,
      leaveFields,
      error: setError,
      entering: () => setError(null),
    });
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
    const stop = app.status((state, why) =>
      setStatus({ state, why, caller: app.caller, isLoggedOut: app.isLoggedOut }),
    );
    return () => { stop(); };
  }, [app]);
  const [isOutdated, setIsOutdated] = useState(false);
  useEffect(() => app.onOutdated?.(setIsOutdated), [app]);
  return useMemo(() => ({ ...status, isOutdated }), [status, isOutdated]);
}
