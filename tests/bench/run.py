#!/usr/bin/env python3
"""Measures what a key costs, and writes the table and the plots of docs/benchmarks/README.md. Called by make bench: run.py [SECONDS, default 36]
per start of the server."""
import atexit
import json
import os
import pathlib
import re
import shutil
import statistics
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[2]
FOLDER = ROOT / "docs/benchmarks"
BUILD = os.environ.get("BUILD", "build")
# The metric that the page shows of each setting of keyed_write_bench.
METRICS = {"8 connections": "cpu", "2 KB responses": "cpu", "60 KB responses": "cpu", "one principal": "cpu", "latency at 0.5 ms": "latency"}
# How fast a session is also depends on where its memory lies. So the server starts several times.
STARTS = 12
# As users run it, but for checkpoints and vacuum, which would come in between, and the WAL writer. By default, most asynchronous commits of PostgreSQL 15 wake
# it, until it has flushed. How many do depends on the disk.
SERVER = ["fsync=on", "autovacuum=off", "checkpoint_timeout=1h", "max_wal_size=16GB", "wal_writer_flush_after=0", "session_preload_libraries=pg_idempotency"]
# The client and the server have a CPU each, where there are two. Else the scheduler moves them, each time in another way.
CPUS = sorted(os.sched_getaffinity(0))


def run(*command, **options):
    return subprocess.run([str(part) for part in command], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True, **options).stdout.strip()


def run_on(cpu, *command, **options):
    return run("taskset", "--cpu-list", cpu, *command, **options)


def reserve_huge_pages():
    """The server uses them by itself. Without them, its sessions have page faults, in each run another number."""
    pages = pathlib.Path("/proc/sys/vm/nr_hugepages")
    if os.access(pages, os.W_OK):
        before = pages.read_text()
        atexit.register(pages.write_text, before)
        pages.write_text(str(int(before) + 100))
    else:
        print("run.py: only root can reserve huge pages; without them, a key costs more", file=sys.stderr)


def undisturbed(bursts):
    """The mean of the quicker half. Other programs on the machine only make a burst slower."""
    return statistics.mean(sorted(bursts)[: (len(bursts) + 1) // 2])


def measure(seconds):
    """The costs of a request: results[setting][way][metric]."""
    run("cmake", "--build", BUILD, "--target", "keyed_write_bench")
    with tempfile.TemporaryDirectory() as work:
        os.chmod(work, 0o755)
        conninfo = run("tests/support/cluster.sh", "start", f"{work}/c", *(part for setting in SERVER for part in ("-c", setting)))
        starts = []
        try:
            for _ in range(STARTS):
                run_on(CPUS[0], "tests/support/cluster.sh", "restart", f"{work}/c")
                lines = run_on(CPUS[-1], f"{BUILD}/tests/keyed_write_bench", seconds, env={**os.environ, "IDEMPOTENCY_TEST_CONNINFO": conninfo})
                starts.append([json.loads(line) for line in lines.splitlines()])
        finally:
            run("tests/support/cluster.sh", "stop", f"{work}/c")
    results = {name: {} for name in METRICS}
    for ones in zip(*starts):
        bursts = {metric: [burst for one in ones for burst in one[metric]] for metric in ("cpu", "latency", "wal")}
        results[ones[0]["setting"]][ones[0]["way"]] = {
            "cpu": undisturbed(bursts["cpu"]), "latency": undisturbed(bursts["latency"]), "wal": statistics.mean(bursts["wal"])
        }
    return results


def compare(results):
    """Each way with the write without a key: ratios[setting][way]."""
    ratios = {}
    for name, metric in METRICS.items():
        plain = results[name]["no key"][metric]
        ratios[name] = {way: plain / one[metric] if metric == "cpu" else one[metric] / plain for way, one in results[name].items()}
        print(name, *(f"{way}: {ratio:.3f}" for way, ratio in ratios[name].items()), sep="\n  ", file=sys.stderr, flush=True)
    return ratios


def measure_packages(seconds):
    """The same for Express, and for Django and FastAPI. express-idempotency keeps its keys in Redis."""
    with tempfile.TemporaryDirectory() as work:
        os.chmod(work, 0o755)
        run("npm", "install", "--no-audit", "--no-fund", "--prefix", work, "express", "express-idempotency", "express-idempotency-redis-adapter", "pg", ROOT / "client/node")
        shutil.copy(ROOT / "tests/bench/express.mjs", work)
        conninfo = run("tests/support/cluster.sh", "start", f"{work}/c", *(part for setting in [*SERVER, "synchronous_commit=off"] for part in ("-c", setting)))
        redis = subprocess.Popen(["redis-server", "--port", "0", "--unixsocket", f"{work}/redis", "--save", ""], stdout=subprocess.DEVNULL)
        try:
            run("migrations/migrate", "up", conninfo)
            run("psql", conninfo, "--command", "CREATE TABLE effects (id uuid DEFAULT gen_random_uuid(), note text)")
            environment = {**os.environ, "PGHOST": f"{work}/c", "PGUSER": "postgres", "PGDATABASE": "postgres"}
            # Node compiles for half a minute, and the first half does not count.
            express = run("node", f"{work}/express.mjs", f"{work}/redis", redis.pid, 4 * seconds, env=environment)
            python = run("tests/bench/python_packages.py", seconds, env={**environment, "PYTHONDONTWRITEBYTECODE": "1"})
            return [json.loads(line) for line in (express + "\n" + python).splitlines()]
        finally:
            redis.kill()
            redis.wait()
            run("tests/support/cluster.sh", "stop", f"{work}/c")


def table(rows):
    return "".join("| " + " | ".join(row) + " |\n" for row in rows)


def replace_block(name, text):
    page = FOLDER / "README.md"
    page.write_text(re.sub(rf"(<!-- {name} -->\n).*?(<!-- end -->)", lambda found: found[1] + text + found[2], page.read_text(), flags=re.DOTALL))


def plot(ratios, file, title):
    data = "\n".join(f'"{way}" {ratio:.3f}' for way, ratio in ratios.items()).replace(", ", r",\n")
    # Grey reads on white and on black. There is no background.
    subprocess.run(["gnuplot"], check=True, text=True, input=f"""
$data << end
{data}
end
set terminal svg size 900,300 dynamic font "sans-serif,13"
set output "{file}"
set title "{title}" textcolor "#808080"
set border 3 linecolor "#808080"
set tics nomirror textcolor "#808080"
set yrange [0:*]
set boxwidth 0.6
set style fill solid 0.8
unset key
plot $data using 0:2:xtic(1) with boxes linecolor "#0072b2", $data using 0:2:(sprintf("%.2f", $2)) with labels offset 0,0.7 textcolor "#808080"
""")
    file.write_text(re.sub(r"[ \t]+$", "", file.read_text(), flags=re.MULTILINE))


def main():
    seconds = int(sys.argv[1]) if len(sys.argv) > 1 else 36
    reserve_huge_pages()
    results = measure(seconds)
    ratios = compare(results)
    first = results["8 connections"]
    rows = [["", *METRICS, "WAL per request"], ["---"] * (len(METRICS) + 2)]
    rows += [[way, *(f"{ratios[name][way]:.2f}" for name in METRICS), f"{one['wal']:.0f} bytes"] for way, one in first.items()]
    version = run("pg_config", "--version").split()[1]
    text = f"PostgreSQL {version}, {os.cpu_count()} CPUs. The write without a key takes {first['no key']['cpu']:.0f} microseconds of CPU time.\n\n"
    replace_block("results", text + table(rows))
    replace_block("instructions", run("tests/bench/instructions.sh") + "\n")
    rows = [[one.get("framework", "Express"), one["way"], f"{one['throughput']:.2f}", f"{one['ofTransaction']:.2f}"] for one in measure_packages(seconds)]
    replace_block("packages", table([["", "", "relative to no key", "relative to a transaction"], ["---"] * 4, *rows]))
    plot(ratios["8 connections"], FOLDER / "throughput.svg", "Requests for the same CPU time, write without a key = 1 (higher is better)")
    plot(ratios["latency at 0.5 ms"], FOLDER / "latency.svg", "Latency with a network delay of 0.5 ms, write without a key = 1 (lower is better)")


main()
