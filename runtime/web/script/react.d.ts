/** React hooks for leftfold. With the types that `leftfold types` writes, names, fields and results are checked. */

import type { CursorOf, EventOptions, LeftfoldError, Pagination, PresenceArguments, State } from "./leftfold.js";

interface WithCommands { readonly "~commands"?: Record<string, unknown> }
interface WithQueries { readonly "~queries"?: Record<string, { fields: object; answer: unknown }> }
interface WithEvents { readonly "~events"?: Record<string, { event: unknown; key: unknown }> }
type Commands<Actor extends WithCommands> = NonNullable<Actor["~commands"]>;
type Queries<Actor extends WithQueries> = NonNullable<Actor["~queries"]>;
type Pages<Actor extends WithQueries> = {
  [Name in keyof Queries<Actor> as string extends Name
    ? Name
    : "limit" extends keyof Queries<Actor>[Name]["fields"] ? Name : never]: true;
};
type Item<List> = List extends Array<infer Each> ? Each : any;
type Events<Actor extends WithEvents> = NonNullable<Actor["~events"]>;

export interface QueryOptions {
  /** When the key or the fields change, `data` stays until the new answer arrives. A change of user never keeps it. */
  keepPrevious?: boolean;
}

export interface QueryResult<Answer> {
  data: Answer | null | undefined;
  error: LeftfoldError | null;
  /** Whether `data` is the answer that `keepPrevious` has kept. */
  isStale: boolean;
}

/** The current answer to a query, with optimistic updates. `data` is undefined until it has arrived for the user who
 *  is logged in, and null while there is no such actor. */
export function useLive<Actor extends WithQueries, Name extends keyof Queries<Actor> & string>(
  actor: Actor | null | undefined,
  query: Name,
  ...fields: {} extends Queries<Actor>[Name]["fields"]
    ? [fields?: Queries<Actor>[Name]["fields"], options?: QueryOptions]
    : [fields: Queries<Actor>[Name]["fields"], options?: QueryOptions]
): QueryResult<Queries<Actor>[Name]["answer"]>;

/** The first items of a query that takes a `limit` and returns a list. `loadMore` adds a page. If that fails,
 *  `error` says why, and `data` stays. */
export function usePaginated<Actor extends WithQueries, Name extends keyof Pages<Actor> & string>(
  actor: Actor | null | undefined,
  query: Name,
  fields: Omit<Queries<Actor>[Name]["fields"], "limit">,
  options?: QueryOptions & {
    pageSize?: number;
    cursor?: (item: Item<Queries<Actor>[Name]["answer"]>) => CursorOf<Queries<Actor>[Name]["fields"]>;
  },
): QueryResult<Queries<Actor>[Name]["answer"]> & Pagination;

/** The current user's unanswered commands, oldest first. */
export function usePending<Call>(app: {
  onPending(watcher: (calls: readonly Call[]) => void): () => void;
}): readonly Call[];

/** Call `listener` once for each event, in order, while the component is mounted. */
export function useEvents<Actor extends WithEvents, Name extends keyof Events<Actor> & string>(
  actor: Actor | null | undefined,
  event: Name,
  listener: (event: Events<Actor>[Name]["event"], at: string, key: Events<Actor>[Name]["key"]) => void,
  options?: EventOptions,
): void;

/** Send `enter` on every connection while the component is mounted, and `leave` once the user has no such page. */
export function usePresence<
  Actor extends WithCommands,
  Enter extends keyof Commands<Actor> & string,
  Leave extends keyof Commands<Actor> & string,
>(
  actor: Actor | null | undefined,
  enter: Enter,
  leave: Leave,
  ...options: PresenceArguments<Commands<Actor>[Enter], Commands<Actor>[Leave], "entering" | "error">
): { error: LeftfoldError | null };

/** The state of the connection, why it is not "live", who is logged in, and whether the app has changed. */
export function useStatus(app: {
  readonly caller: string | null;
  readonly isLoggedOut: boolean;
  status(watcher: (state: State, reason: string) => void): () => void;
  onOutdated?(watcher: (isOutdated: boolean) => void): () => void;
}): { state: State; why: string; caller: string | null; isLoggedOut: boolean; isOutdated: boolean };
