"""Interrupts a launcher by Ctrl-C or by a signal, and prints how many interrupts its program has got."""

import os
import pty
import signal
import subprocess
import sys

PROGRAM = """
import signal, sys, time
got = []
signal.signal(signal.SIGINT, lambda *_: got.append(1))
print("ready", flush=True)
end = time.monotonic() + 60
while not got and time.monotonic() < end:
    time.sleep(0.01)
time.sleep(1)
sys.exit(len(got))
"""

way, *launcher = sys.argv[1:]
command = [*launcher, "-c", PROGRAM]
if way == "terminal":
    process, terminal = pty.fork()
    if process == 0:
        os.execv(command[0], command)
    screen = b""
    while b"ready" not in screen:
        screen += os.read(terminal, 100)
    os.write(terminal, b"\x03")
    print(os.waitstatus_to_exitcode(os.waitpid(process, 0)[1]))
else:
    child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, start_new_session=True)
    child.stdout.readline()
    child.send_signal(signal.SIGINT)
    print(child.wait())
