"""Runs a command under a seccomp filter that forbids splice(2).

The first argument is `fail`, for EPERM as in a container's profile, or `kill`, as in systemd's `SystemCallFilter`.
"""

import ctypes
import errno
import os
import platform
import struct
import sys

SPLICE = {"x86_64": 275, "aarch64": 76}[platform.machine()]
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, SECCOMP_MODE_FILTER = 22, 38, 2
LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
FORBID = {"fail": 0x00050000 | errno.EPERM, "kill": 0x80000000}[sys.argv[1]]
ALLOW = 0x7FFF0000

RULES = [(LOAD, 0, 0, 0), (JUMP_IF_EQUAL, 0, 1, SPLICE), (RETURN, 0, 0, FORBID), (RETURN, 0, 0, ALLOW)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *rule) for rule in RULES))
program = struct.pack("HP", len(RULES), ctypes.addressof(code))
prctl = ctypes.CDLL(None).prctl
if prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) or prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, program, 0, 0):
    sys.exit("cannot install the seccomp filter")
os.execv(sys.argv[2], sys.argv[2:])
