/** React hooks for leftfold. With the types that `leftfold types` writes, names, fields and results are checked. */

import type { EventOptions, LeftfoldError, Pagination, PendingCall, PresenceOptions, State } from "./leftfold.js";

interface WithCommands { readonly "~commands"?: Record<string, unknown> }
interface WithQueries { readonly "~queries"?: Record<string, { fields: object; answer: unknown }> }
interface WithEvents { readonly "~events"?: Record<string, { event: unknown; key: unknown }> }
type Commands<Actor extends WithCommands> = NonNullable<Actor["~commands"]>;
type Queries<Actor extends WithQueries> = NonNullable<Actor["~queries"]>;
type Pages<Actor extends WithQueries> = {
  [Name in keyof Queries<Actor> as string extends Name ? Name : "limit" extends keyof Queries<Actor>[Name]["fields"] ? Name : never]: true;
};
type Item<List> = List extends Array<infer Each> ? Each : any;
type Events<Actor extends WithEvents> = NonNullable<Actor["~events"]>;

/** The current answer to a query, with optimistic updates. `data` is undefined until it has arrived for the user who
 *  is logged in, and null while there is no such actor. */
export function useLive<Actor extends WithQueries, Name extends keyof Queries<Actor> & string>(
  actor: Actor | null | undefined,
  query: Name,
  ...fields: {} extends Queries<Actor>[Name]["fields"]
    ? [fields?: Queries<Actor>[Name]["fields"]]
    : [fields: Queries<Actor>[Name]["fields"]]
): { data: Queries<Actor>[Name]["answer"] | null | undefined; error: LeftfoldError | null };

/** The first items of a query that takes a `limit` and returns a list. `loadMore` adds a page. If that fails,
 *  `error` says why, and `data` stays. */
export function usePaginated<Actor extends WithQueries, Name extends keyof Pages<Actor> & string>(
  actor: Actor | null | undefined,
  query: Name,
  fields: Omit<Queries<Actor>[Name]["fields"], "limit">,
  options?: { pageSize?: number; cursor?: (item: Item<Queries<Actor>[Name]["answer"]>) => unknown },
): { data: Queries<Actor>[Name]["answer"] | null | undefined; error: LeftfoldError | null } & Pagination;

/** The current user's unanswered commands, oldest first. */
export function usePending(app: { onPending(watcher: (calls: readonly PendingCall[]) => void): () => void }): readonly PendingCall[];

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
  options?: Pick<PresenceOptions<Commands<Actor>[Enter], Commands<Actor>[Leave]>, "enterFields" | "leaveFields">,
): { error: LeftfoldError | null };

/** The state of the connection, why it is not "live", and who is logged in. */
export function useStatus(app: {
  readonly caller: string | null;
  readonly isLoggedOut: boolean;
  status(watcher: (state: State, reason: string) => void): () => void;
}): { state: State; why: string; caller: string | null; isLoggedOut: boolean };
