"""iceoryx2's publish-subscribe between two Python processes, for the benchmark of the ring.

A sample is a slice of bytes, which the subscriber reads in place. The publisher waits while the
subscriber's buffer is full, so nothing is lost; the subscriber polls, which is iceoryx2's fastest
mode. The names of a service's files in /dev/shm begin with the service's name, so that they can be
removed without harm to other programs. The folder /tmp/iceoryx2 stays, since all programs that use
iceoryx2 share it.
"""

import ctypes
from collections.abc import Iterator
from importlib import import_module
from typing import Any

PACKAGE = "iceoryx2"


def open_service(name: str, samples_max: int) -> Any:
    """Open or create the service of this name. It is removed when nobody refers to it any more."""
    iceoryx = import_module(PACKAGE)
    iceoryx.set_log_level(iceoryx.LogLevel.Error)
    config = iceoryx.config.default()
    config.global_cfg.prefix = iceoryx.FileName.new(name)
    builder = iceoryx.NodeBuilder.new().signal_handling_mode(iceoryx.SignalHandlingMode.Disabled)
    return (
        builder.config(config)
        .create(iceoryx.ServiceType.Ipc)
        .service_builder(iceoryx.ServiceName.new(name))
        .publish_subscribe(iceoryx.Slice[ctypes.c_uint8])
        .max_subscribers(1)
        .subscriber_max_buffer_size(samples_max)
        .enable_safe_overflow(False)
        .open_or_create()
    )


def publisher_of(service: Any, bytes_max: int) -> Any:
    """Create a publisher of samples of up to this size."""
    waits = import_module(PACKAGE).BackpressureStrategy.RetryUntilDelivered
    builder = service.publisher_builder().initial_max_slice_len(bytes_max)
    return builder.backpressure_strategy(waits).create()


def publish(publisher: Any, run: bytes) -> None:
    """Copy the bytes into a sample, and send it."""
    sample = publisher.loan_slice_uninit(len(run))
    ctypes.memmove(sample.payload_ptr, run, len(run))
    sample.assume_init().send()


def payloads(subscriber: Any) -> Iterator[memoryview]:
    """Yield the bytes of each sample, which are valid until the next one is asked for."""
    while True:
        sample = subscriber.receive()
        if sample is not None:
            yield sample.payload().as_memory_view()
            sample.delete()
