"""Keeps modules that have moved importable, and runnable with `python -m`, by their released names.

Programs use these names, and so do the sources that logs store. A module found here has no code of
its own: it forwards every name to the current module.
"""

from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType

ACTORS = "leftfold.actors"
RUNTIME = "leftfold.runtime"
TOOLS = "leftfold.tools"
MOVED_IN_ACTORS = {
    ("", "access"): "private_events web_options",
    ("", "codec"): "integers message_codec",
    ("", "determinism"): "handler_code portable_math",
    ("", "fields"): "default_values field_rules",
    ("", "protocol"): "build_record failure plain_text rules slot_layout",
    ("", "schema"): "resp_commands routes",
    ("", "system_messages"): "system_requests",
    ("machine", "determinism"): "handler_calls",
    ("machine", "machine.replay_only"): "nested_values quarantining shared_limits",
    ("machine", "machine.recording"): "change_log creation_log witness",
    ("machine", "machine.requests"): "effects imports inspection parked_timers system web_requests",
    ("machine", "machine.upgrade.converting"): "build_change",
    ("machine", "machine.warnings"): (
        "declaration_warnings hidden_state lost_writes second_references strict_mode"
    ),
    ("machine.upgrade", "machine.replay_only.releases"): (
        "actor_check copied_fields event_keys former_events item_origins key_check meanings "
        "message_check migration_code migration_history migration_review obstacles version_8"
    ),
    ("machine.upgrade", "machine.upgrade.inspecting"): "upcaster_caches upcaster_state",
    ("machine.replay_only.releases", "machine.upgrade.inspecting"): (
        "upcaster_caches upcaster_state upcaster_trials"
    ),
    ("machine.upgrade", "machine.upgrade.converting"): (
        "build_change former_state kept_types preparation removed_fields timer_successors"
    ),
    ("plain", "indexes"): "criteria domains index_paths indexes lookups",
    ("protocol", "system_messages"): "system_requests web_requests",
    ("schema", "app_modules"): "class_scope",
    ("schema", "fields"): (
        "aliases annotations collection_hints constraints default_values field_rules hooks "
        "refusals required_fields text_keys"
    ),
}
"""The modules that have moved, by their former and their current folder."""
GROUPED = {
    f"{RUNTIME}.client.transport": (
        "asyncio_batch asyncio_connection blocking_socket credentials deadlines greeting turns"
    ),
    f"{RUNTIME}.client.reconnecting": (
        "asyncio_lookout failover liveness lookout outage_log reconnect"
    ),
    f"{RUNTIME}.consensus.admission": "ingress ingress_split memory_refusal memory_room",
    f"{RUNTIME}.consensus.leadership": (
        "disk_handover election_timeout leader_placement logic_lag"
    ),
    f"{RUNTIME}.consensus.compaction": "forgetting_schedule log_compaction snapshot_schedule",
    f"{RUNTIME}.consensus.admin": "admin_replies admin_requests skips",
    f"{RUNTIME}.web.access": (
        "actor_quota guest_window logins origins own_list policy principal quotas refusal_log "
        "user_reserve"
    ),
    f"{RUNTIME}.web.http": (
        "http_api http_connection idempotency_keys json_requests open_sockets openapi "
        "openapi_constraints openapi_requests ports proxies request_reader routes "
        "server_sent_events static_files"
    ),
    f"{RUNTIME}.web.pages": (
        "browser_connection page_arguments page_events page_failures page_requests page_spans "
        "presence websocket"
    ),
    f"{RUNTIME}.web.events": "event_feed event_stream reader_checks",
    f"{RUNTIME}.web.live": "live_answers live_costs live_queries live_results patches",
    f"{RUNTIME}.web.messages": "exposure extreme_numbers web_schema",
    f"{RUNTIME}.web.load": "dense_bodies overload waiting_room",
    f"{RUNTIME}.web.wire": "browser_protocol http_messages",
    f"{RUNTIME}.web.cluster": "active_build cluster_calls cluster_link session_pool",
    f"{TOOLS}.commands.parts": (
        "demo_cluster demo_fx demo_web dev_check dev_files dev_ports dev_processes dev_replica "
        "run_display run_membership upgrade_report upgrade_wait"
    ),
    f"{TOOLS}.history.searching": "condition narrowing search value_names",
    f"{TOOLS}.history.comparing": (
        "actor_digests answer_difference build_difference change_counts check_worker comparison "
        "digest_worker fold_worker replay_check state_difference upgrade_check worker"
    ),
}
"""The modules that have moved into a subfolder of their former folder, by that subfolder."""
RENAMED_IN_MACHINE = {
    "transactions": "transaction_executor",
    "upgrade_checks": "upgrade.inspecting.upcaster_trials",
    "upgrade.dropped_values": "replay_only.releases.lost_values",
    "upgrade.frozen_schema": "upgrade.predicting.schema_check",
    "upgrade.handover": "replay_only.releases.version_9",
    "upgrade.inventory": "replay_only.releases.inventory",
    "upgrade.stored_classes": "replay_only.releases.stored_classes",
    "upgrade.upgrade_checks": "upgrade.inspecting.upcaster_trials",
    "upgrade.way_back": "upgrade.predicting.rollback_conditions",
}
BUILDS = (
    "app_build archive_finder build_loader code_hash data_files first_release "
    "first_release.first_build first_release.rebuild import_effects libraries load_app "
    "source_archive"
)
BENCHMARKS = "cluster idle replica ring"
CURRENT_NAMES = {
    **{
        f"{ACTORS}.{former}.{name}".replace("..", "."): (
            f"{ACTORS}.{current}.{name}".replace("..", ".")
        )
        for (former, current), names in MOVED_IN_ACTORS.items()
        for name in names.split()
    },
    **{
        f"{folder.rpartition('.')[0]}.{name}": f"{folder}.{name}"
        for folder, names in GROUPED.items()
        for name in names.split()
    },
    f"{RUNTIME}.web.certificate": f"{RUNTIME}.serving.certificate",
    f"{RUNTIME}.web.http.http_messages": f"{RUNTIME}.web.wire.http_messages",
    f"{RUNTIME}.web.messages.dense_bodies": f"{RUNTIME}.web.load.dense_bodies",
    f"{RUNTIME}.web.pages.browser_protocol": f"{RUNTIME}.web.wire.browser_protocol",
    f"{RUNTIME}.web.npm_package": f"{RUNTIME}.web.script.npm_package",
    **{
        f"{ACTORS}.machine.{former}": f"{ACTORS}.machine.{current}"
        for former, current in RENAMED_IN_MACHINE.items()
    },
    **{f"{RUNTIME}.logic.{name}": f"{RUNTIME}.builds.{name}" for name in BUILDS.split()},
    f"{RUNTIME}.logic.first_build": f"{RUNTIME}.builds.first_release.first_build",
    f"{TOOLS}.former_paths": __name__,
    **{f"{TOOLS}.bench_{name}": f"{TOOLS}.benchmarks.{name}" for name in BENCHMARKS.split()},
    f"{TOOLS}.benchmarks.load.bank_plain_app": f"{TOOLS}.benchmarks.load.plain_bank_app",
    f"{TOOLS}.backups.beside": f"{TOOLS}.backups.sidecar",
    f"{TOOLS}.history.backup_manifest": f"{TOOLS}.backups.manifest",
    f"{TOOLS}.history.backup_targets": f"{TOOLS}.backups.targets",
    f"{TOOLS}.replicas.web_beside": f"{TOOLS}.replicas.web_sidecar",
    f"{TOOLS}.orderflow": f"{TOOLS}.orders.order_flow",
    f"{TOOLS}.demo": f"{TOOLS}.commands.demo",
}
"""The current name of each module, by its former name."""
SOURCE = """
if __name__ == "__main__":
    import runpy
    runpy.run_module("{0}", run_name="__main__", alter_sys=True)
else:
    import {0} as _present
    from {0} import *
    __getattr__ = _present.__getattribute__
"""


class FormerPaths:
    """A finder for `sys.meta_path`, and the loader of what it finds."""

    def find_spec(self, name: str, path: object, target: object = None, /) -> ModuleSpec | None:
        """Python asks this last, for a module that has no file."""
        if name not in CURRENT_NAMES:
            return None
        is_package = any(other.startswith(f"{name}.") for other in CURRENT_NAMES)
        return ModuleSpec(name, self, is_package=is_package)  # pyright: ignore[reportArgumentType]

    def create_module(self, spec: ModuleSpec) -> None:
        """Use the default module creation."""

    def get_code(self, name: str) -> CodeType:
        """The code that `python -m` runs."""
        return compile(SOURCE.format(CURRENT_NAMES[name]), f"<{name}>", "exec")

    def exec_module(self, module: ModuleType) -> None:
        """Populate the imported module."""
        exec(self.get_code(module.__name__), vars(module))  # noqa: S102 - the code above
