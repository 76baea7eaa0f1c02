"""link.py FIFO   joins the TUN devices `near` and `far` with a delay, for kernels without netem.

It prints a line once the devices exist. Each line in the FIFO sets the round trip in milliseconds. Like a network card with
offloads, the link passes segments of up to 64 KiB, and it loses none.
"""

import fcntl
import os
import select
import struct
import sys
import time
from collections import deque
from contextlib import suppress

# These are from linux/if_tun.h.
TUNSETIFF = 0x400454CA
TUNSETOFFLOAD = 0x400454D0
IFF_TUN_NO_PI_VNET_HDR = 0x0001 | 0x1000 | 0x4000
TUN_F_CSUM_TSO4 = 0x01 | 0x02
MAX_PACKET_BYTES = 70_000


def open_device(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN_NO_PI_VNET_HDR))
    fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM_TSO4)
    return device


def main() -> None:
    near, far, control = open_device("near"), open_device("far"), os.open(sys.argv[1], os.O_RDWR)
    print("ready", flush=True)
    # Each packet has the time at which it is due, and its destination.
    packets: deque[tuple[float, int, bytes]] = deque()
    delay = 0.0
    while True:
        timeout = max(0.0, packets[0][0] - time.monotonic()) if packets else None
        for source in select.select([near, far, control], [], [], timeout)[0]:
            data = os.read(source, MAX_PACKET_BYTES)
            if source == control:
                delay = float(data.split()[-1]) / 2000
            else:
                packets.append((time.monotonic() + delay, far if source == near else near, data))
        while packets and packets[0][0] <= time.monotonic():
            _, device, data = packets.popleft()
            # The other device may not be up yet.
            with suppress(OSError):
                os.write(device, data)


if __name__ == "__main__":
    main()
