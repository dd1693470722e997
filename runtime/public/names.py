"""The list of public names. Whatever is not here is internal (docs/reference/compatibility.md).

The exports of `leftfold`, their stub for type checkers, the API page and the recorded surface of each
release all come from this list. Run `make docs` after you change it.
"""

SECTIONS = {
    "leftfold": {
        "Essentials": "Actor command query Rejected App Context event timer Folded",
        "Clients": (
            "BlockingClient Client Event Position ClusterPosition BEFORE_ALL OLDEST_RETAINED "
            "outcomes_of"
        ),
        "State and lookups": "state Table index Index invariant Job setting unchecked",
        "Effects": (
            "effect Effect runs on_result Retry GaveUp Cancelled effect_cancelled effect_attempt "
            "PermanentError RetryAfter EffectPending"
        ),
        "Pages and logins": "audience UsualAudience Guest remember_login Unbounded",
        "Releases": "Was upcast Fields migration former take_timers FormerTimer inverse restore_timer",
        "Shards": "returned Returned",
        "Exceptions": "LeftfoldError ActorsError DefinitionError TargetQuarantined",
        "Exceptions of clients": (
            "ClientError ActorFailed AnswerForgotten BadRequest ClientClosed Disconnected DiskFull "
            "EventsLost Forbidden MemoryFull NoSuchActor NotApplied OutOfOrder Overloaded "
            "Quarantined QueryOverloaded "
            "ReplyTooLarge RequestFailed RequestRefused SessionExpired Skipped TimedOut "
            "TooManyActors TooManySessions Unknown UnknownMessage Unreadable WindowExceeded "
            "WrongCluster"
        ),
        "Message classes": "message Command actor handler on_timer on_returned",
    },
    "leftfold.testing": {
        "Testing": (
            "Folded FoldedClient Scenario simulate Simulation check_determinism carry FixMember "
            "import_release Limits CommandFailed UpgradeRefused StrictViolation BrokenInvariant "
            "SimulationFailed Nondeterminism AppWarning ReleaseWarning"
        ),
    },
    "leftfold.fix": {"FIX": "Session on message group tag Hours BusinessReject"},
    "leftfold.webhook": {"Webhooks": "Webhook Response"},
    "leftfold.streams": {"Imports": "SKIP"},
    "leftfold.sql": {"SQL": "run_sql export_sql SqlLimits Result Column OperatorError"},
    "leftfold.actors.float_functions": {"Portable floats": "power exp log"},
}
"""The public names, by module and then by section of the API page, in the order of that page."""

SOURCE_MODULES = ("leftfold.actors", "leftfold.runtime.client", "leftfold.actors.testing")
"""Where `leftfold` finds its names, in search order. An application needs only the first."""

UNLISTED_ARGUMENTS = ("strict_releases", "deny_by_default")
"""Stored builds pass these, so they are still accepted. New code needs none."""

INTERNAL_MEMBERS = {
    "App": (
        "claims written numbered shared_schema id_of shapes has_sets has_deques sorts_sets "
        "needs_entropy message_for encode decode decode_whole encode_result decode_effect lift "
        "route_for actor_type is_query encode_key decode_key stray_migrations has_upcasters "
        "lacks_receivers is_strict_under migrations_after rejections defined_rejections web_rejections namespace result_route "
        "predates results_lost_in has_computed_fields keeps_zones makes_utc watch_modules"
    ),
    "Folded": "app apps app_of ask_system slot apply",
    "Limits": "raised",
    "Retry": "backoff_ns",
    "Session": (
        "fix_logon fix_open fix_heartbeat fix_sequence_reset fix_logout fix_reject fix_refuse "
        "fix_resend fix_prompt fix_disconnect fix_abandon fix_flush fix_resume fix_refuse_logon "
        "fix_alive fix_confirm fix_deliver fix_probe fix_close fix_give_up"
    ),
    "Scenario": "apply",
}
"""A member of a public class is public if it has a docstring and no leading underscore, unless it is
listed here."""

RECORDS = "Event GaveUp Cancelled Returned FormerTimer Job Response Result Column Simulation"
"""All fields of these classes are public, with or without a docstring."""


def names_of(module: str) -> list[str]:
    """The public names of a module."""
    return " ".join(SECTIONS[module].values()).split()
