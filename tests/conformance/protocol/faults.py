#!/usr/bin/python3
"""Shows that check.py can fail: it plants one fault at a time in a copy of the reference library.

Prints a line per fault.
"""
import argparse
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from fault_list import FAULTS, FAULTS_IN_FAILOVERS, Fault
from psycopg.conninfo import conninfo_to_dict

HERE = Path(__file__).parent


def plant(fault: Fault, folder: Path) -> None:
    sources = {file: file.read_text() for file in folder.glob("*.py")}
    places = [file for file, text in sources.items() for _ in range(text.count(fault.right))]
    if len(places) != 1:
        raise ValueError(f"the library has {fault.right!r} in {len(places)} places")
    places[0].write_text(sources[places[0]].replace(fault.right, fault.wrong))


def run_test(fault: Fault, conninfo: str, service_conninfo: str) -> str:
    """Returns the output of check.py, followed by the log of the service."""
    with tempfile.TemporaryDirectory() as folder, tempfile.NamedTemporaryFile("w+") as log:
        shutil.copytree(HERE / "reference", folder, dirs_exist_ok=True)
        plant(fault, Path(folder))
        command = [f"{folder}/service.py", service_conninfo]
        options = ["--timeout=5", "--service", "reference", "--log", log.name]
        if fault in FAULTS_IN_FAILOVERS:
            command = ["env", "APPLICATION_TIMEOUT=1", "LIBRARY_TIMEOUT=1", *command]
            port = conninfo_to_dict(service_conninfo)["port"]
            options += ["--timeout=10", "--failover", str(port)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True) as service:
            try:
                assert service.stdout is not None
                url = service.stdout.readline().split()[-1]
                check = [str(HERE / "check.py"), url, conninfo, fault.test, *options]
                output = subprocess.run(check, stdout=subprocess.PIPE, text=True).stdout
            finally:
                service.kill()
        log.seek(0)
        return output + log.read()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("conninfo", help="the connection string for check.py")
    parser.add_argument("service_conninfo", help="the one for the service, through proxy.py")
    parser.add_argument("tests", nargs="*", help="plant only the faults that these tests find")
    arguments = parser.parse_args()
    if unknown := set(arguments.tests) - {fault.test for fault in FAULTS}:
        parser.error(f"there is no fault for {', '.join(sorted(unknown))}")
    status = 0
    for fault in FAULTS:
        if arguments.tests and fault.test not in arguments.tests:
            continue
        output = run_test(fault, arguments.conninfo, arguments.service_conninfo)
        # A fault that is a typing mistake would make any test fail.
        is_mistake = any(name in output for name in ("NameError", "AttributeError", "TypeError"))
        if output.startswith(f"not ok {fault.test}\n") and not is_mistake:
            print(f"ok {fault.test} finds its fault", flush=True)
        else:
            print(f"not ok {fault.test} finds its fault: {fault.wrong!r}")
            print("".join(f"  {line}\n" for line in output.splitlines()), end="", flush=True)
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
