"""Records the captures of cases.toml: real clients and real servers on loopback, with a proxy that injects faults.

Usage: record.py CASES.toml OUT_DIR [NAME...]

NATS_SERVER, NATS and TIDEGATE name the programs. CLIENTS names the folder in which `make soak-clients`
installed the client packages, target/tmp/profiles. A case with `release = "2.10"` uses NATS_SERVER_2_10.
"""

import asyncio
import gzip
import json
import os
import re
import resource
import signal
import socket
import sys
import tempfile
import tomllib
from pathlib import Path
from subprocess import DEVNULL, PIPE, STDOUT

JOB = {"subject": "orders.new", "messages": 19, "flow": 5, "outstanding": 2, "gap": "fail", "commit": "eob",
       "timeout": 3.0, "pause": 0.02, "rejected": []}
OPERATIONS = {b"0": "message", b"1": "message", b"2": "message", b"3": "eob", b"4": "ping"}
REPLIES = {b'{"type":"ack"': "flow-ack", b'{"type":"gap"': "gap", b'{"type":"err"': "flow-error"}


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


async def read_frame(reader):
    """Returns the next protocol frame, and its kind if it belongs to a fast batch."""
    line = await reader.readuntil(b"\r\n")
    words = line.split()
    if not words or words[0] not in (b"PUB", b"HPUB", b"MSG", b"HMSG"):
        return line, None
    body = await reader.readexactly(int(words[-1]) + 2)
    if words[0].endswith(b"PUB"):
        return line + body, OPERATIONS[words[2].split(b".")[-2]] if words[2].endswith(b".$FI") else None
    kind = next((kind for start, kind in REPLIES.items() if body.startswith(start)), "pub-ack")
    return line + body, kind if words[1].endswith(b".$FI") else None


async def request(port, subject, body=""):
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(f'CONNECT {{"verbose":false,"user":"admin","pass":"admin"}}\r\nSUB reply 1\r\nPUB {subject} reply {len(body)}\r\n{body}\r\n'.encode())
        while not (frame := (await asyncio.wait_for(read_frame(reader), 1))[0]).startswith(b"MSG"):
            pass
        return json.loads(frame.split(b"\r\n")[1])
    finally:
        writer.close()


class Recording:
    def __init__(self, case, folder):
        self.case, self.folder = case, folder
        self.ports = [free_port() for _ in range(case.get("replicas", 1))]
        self.servers, self.counts, self.tasks, self.leader = [], {}, [], 0
        self.configs, self.sockets = [], []

    def configure(self, index, extra):
        (self.folder / f"n{index}.conf").write_text(self.configs[index] + extra)

    async def launch(self, index):
        variable = f'NATS_SERVER_{self.case["release"].replace(".", "_")}' if "release" in self.case else "NATS_SERVER"
        return await asyncio.create_subprocess_exec(
            os.environ[variable], "-c", f"n{index}.conf", "-l", f"n{index}.log", *self.case.get("flags", ["-V"]),
            cwd=self.folder)

    async def start(self):
        routes = [free_port() for _ in self.ports]
        for index, port in enumerate(self.ports):
            config = f"listen: 127.0.0.1:{port}\nserver_name: n{index}\njetstream {{ store_dir: data{index} }}\n"
            if len(routes) > 1:
                urls = ", ".join(f"nats://127.0.0.1:{route}" for route in routes)
                config += f"cluster {{ name: c, listen: 127.0.0.1:{routes[index]}, no_advertise: true, routes: [{urls}] }}\n"
            self.configs.append(config.replace("store_dir", self.case.get("jetstream", "") + "\nstore_dir"))
            self.configure(index, self.case.get("config", ""))
            self.servers.append(await self.launch(index))
        stream = {"name": "ORDERS", "subjects": ["orders.>"], "allow_batched": True, "num_replicas": len(routes)}
        self.stream = stream | self.case.get("stream", {})
        for _ in range(100):
            await asyncio.sleep(0.3)
            try:
                created = await request(self.ports[0], "$JS.API.STREAM.CREATE.ORDERS", json.dumps(self.stream))
            except (OSError, TimeoutError):
                continue
            if "error" not in created:
                self.leader = int(created.get("cluster", {}).get("leader", "n0")[-1])
                return
        raise RuntimeError("the stream was not created")

    async def inject(self, fault):
        others = [server for index, server in enumerate(self.servers) if index != self.leader]
        match fault["action"]:
            case "step-down":
                await request(self.ports[self.leader], "$JS.API.STREAM.LEADER.STEPDOWN.ORDERS")
            case "api":
                await request(self.ports[self.leader], f'$JS.API.{fault["subject"]}', json.dumps(fault["body"]) if "body" in fault else "")
            case "update":
                await request(self.ports[self.leader], "$JS.API.STREAM.UPDATE.ORDERS", json.dumps(self.stream | fault["stream"]))
            case "reload":
                self.configure(self.leader, fault["config"])
                self.servers[self.leader].send_signal(signal.SIGHUP)
            case "restart" | "crash" as action:
                self.servers[self.leader].send_signal(signal.SIGTERM if action == "restart" else signal.SIGKILL)
                await self.servers[self.leader].wait()
                self.servers[self.leader] = await self.launch(self.leader)
            case "lame-duck":
                self.servers[self.leader].send_signal(signal.SIGUSR2)
            case "stop-leader":
                self.servers[self.leader].terminate()
            case "kill-leader":
                self.servers[self.leader].kill()
            case "kill-followers":
                for server in others:
                    server.kill()
            case "stop-all":
                for server in self.servers:
                    server.terminate()
                    await server.wait()
            case "limit-files":
                resource.prlimit(self.servers[self.leader].pid, resource.RLIMIT_FSIZE, (fault["bytes"], fault["bytes"]))
            case "send-without-reading":
                port = self.ports[(self.leader + fault.get("server", 0)) % len(self.ports)]
                self.sockets.append(socket.create_connection(("127.0.0.1", port)))
                frames = fault["frames"] * fault.get("count", 1)
                self.sockets[-1].sendall(f'CONNECT {{"verbose":false}}\r\n{frames}'.encode())
            case "nats":
                await self.run_cli(fault["arguments"].split(), fault.get("server", 0), fault.get("for", 20))
            case "wait":
                await asyncio.sleep(fault["for"])
            case "freeze-followers" | "freeze-leader" as action:
                frozen = others if action == "freeze-followers" else [self.servers[self.leader]]
                for server in frozen:
                    server.send_signal(signal.SIGSTOP)
                await asyncio.sleep(fault["for"])
                for server in frozen:
                    server.send_signal(signal.SIGCONT)

    async def run_cli(self, arguments, offset, limit):
        """Runs the NATS CLI for at most `limit` seconds, against the server `offset` places after the leader."""
        port = self.ports[(self.leader + offset) % len(self.ports)]
        client = await asyncio.create_subprocess_exec(
            os.environ["NATS"], "--no-context", "-s", f"127.0.0.1:{port}", *arguments,
            cwd=self.folder, stdin=DEVNULL, stdout=DEVNULL, stderr=DEVNULL)
        try:
            await asyncio.wait_for(client.wait(), limit)
        except TimeoutError:
            client.kill()
            await client.wait()

    async def run_steps(self):
        """Runs the steps of a case that needs no proxy, in order."""
        for step in self.case["steps"]:
            if step.get("background"):
                self.tasks.append(asyncio.create_task(self.inject(step)))
            else:
                await self.inject(step)
        return ["done"]

    async def pump(self, reader, writer):
        try:
            while True:
                frame, kind = await read_frame(reader)
                count = self.counts[kind] = self.counts.get(kind, 0) + 1
                for fault in self.case.get("faults", []):
                    first = fault.get("nth", 1)
                    if fault["frame"] != kind or not first <= count < first + fault.get("count", 1):
                        continue
                    match fault["action"]:
                        case "drop":
                            frame = b""
                        case "duplicate":
                            frame += frame
                        case "enlarge":
                            subject, reply = frame.split()[1:3]
                            frame = b"PUB %s %s %d\r\n%s\r\n" % (subject, reply, fault["bytes"], b"x" * fault["bytes"])
                        case "hold":
                            await asyncio.sleep(fault["for"])
                        case "cut":
                            return
                        case _:
                            self.tasks.append(asyncio.create_task(self.inject(fault)))
                            await asyncio.sleep(fault.get("lead", 0))
                writer.write(frame)
        except (OSError, asyncio.IncompleteReadError):
            pass

    async def proxy(self, reader, writer):
        # A client of the leader's server would lose its connection when that server is killed.
        port = self.ports[(self.leader + self.case.get("server", 0)) % len(self.ports)]
        try:
            upstream, to_server = await asyncio.open_connection("127.0.0.1", port)
        except OSError:
            return writer.close()
        pumps = [asyncio.create_task(self.pump(*ends)) for ends in ((reader, to_server), (upstream, writer))]
        await asyncio.wait(pumps, return_when=asyncio.FIRST_COMPLETED)
        writer.close()
        to_server.close()

    def client(self, name, url):
        job = JOB | self.case.get("job", {}) | {"url": url}
        if "rejected_range" in job:
            job["rejected"] = list(range(job["rejected_range"][0], job["rejected_range"][1] + 1))
        folder = Path(os.environ["CLIENTS"]) / name
        match name:
            case "go":
                return [folder / "publish", json.dumps(job)]
            case "javascript":
                return ["node", folder / "publish.mjs", json.dumps(job)]
            case "python" | "natsio":
                return ["python3.13", folder / "publish.py", name, json.dumps(job)]
            case "cli":
                return [os.environ["NATS"], "--no-context", "-s", url, "bench", "js", "pub", "fast", job["subject"],
                        "--stream", "ORDERS", "--no-progress", *job["arguments"]]
        headers = ", ".join(f'{{ from = {n}, to = {n}, name = "Nats-Expected-Last-Sequence", value = "999999" }}' for n in job["rejected"])
        (self.folder / "job.toml").write_text(
            f'stream = {{ name = "ORDERS" }}\nlive.allow_destructive = true\n[[publishers]]\nclient = "{name}"\nsubject = "{job["subject"]}"\npayload = "16B"\n'
            f'messages = {job["messages"]}\nflow = {job["flow"]}\noutstanding_acks = {job["outstanding"]}\ngap = "{job["gap"]}"\n'
            f'commit = "{job["commit"]}"\nack_timeout = "{round(job["timeout"] * 1000)}ms"\nheaders = [{headers}]\n'
            f'arrival = "constant"\nrate_per_second = {1 / job["pause"]}\n{job.get("extra", "")}')
        return [os.environ["TIDEGATE"], "live", "job.toml", "--servers", url, "--no-verify", "--json"]

    async def publish(self, name, url):
        client = await asyncio.create_subprocess_exec(*self.client(name, url), cwd=self.folder, stdout=PIPE, stderr=PIPE)
        try:
            output, errors = await asyncio.wait_for(client.communicate(), 60)
        except TimeoutError:
            client.kill()
            return "killed after 60 s"
        if output.startswith(b"{"):
            result = json.loads(output)
            return f'{result["verdict"]} {[found["cause"] for found in result["stalls"] + result["violations"]]}'
        return (output or errors or b"no output").decode().strip().splitlines()[-1]

    async def record(self, out):
        name, watcher = self.case["name"], None
        try:
            await self.start()
            # The output of `sub` is the capture. `watch` only adds a subscriber, which suppresses status 503.
            if subjects := self.case.get("sub", self.case.get("watch")):
                watcher = await asyncio.create_subprocess_exec(
                    os.environ["NATS"], "--no-context", "-s", f"127.0.0.1:{self.ports[0]}", "sub", *subjects,
                    stdin=DEVNULL, stdout=(self.folder / "sub.txt").open("w"), stderr=STDOUT)
                await asyncio.sleep(1.5)
            proxy = await asyncio.start_server(self.proxy, "127.0.0.1", 0)
            url = f"nats://127.0.0.1:{proxy.sockets[0].getsockname()[1]}"
            if "steps" in self.case:
                results = await self.run_steps()
            else:
                results = await asyncio.gather(*(self.publish(client, url) for client in self.case["client"].split("+")))
            await asyncio.gather(*self.tasks)
            await asyncio.sleep(0.3)
            proxy.close()
        finally:
            # No server may log the end of another.
            for server in self.servers:
                if server.returncode is None:
                    server.send_signal(signal.SIGSTOP)
            for process in filter(None, [watcher, *self.servers]):
                if process.returncode is None:
                    process.kill()
                await process.wait()
            for connection in self.sockets:
                connection.close()
        for log in [self.folder / "sub.txt"] if "sub" in self.case else sorted(self.folder.glob("n?.log")):
            text = re.sub(re.escape(str(self.folder)).encode() + b"/?", b"", log.read_bytes())
            suffix = log.name if "sub" in self.case or len(self.ports) > 1 else "log"
            (out / f"{name}.{suffix}.gz").write_bytes(gzip.compress(text, mtime=0))
        print(f"{name}: {'; '.join(results)}", flush=True)


async def main(cases, out, *names):
    limit = asyncio.Semaphore(4)

    async def record(case):
        async with limit:
            with tempfile.TemporaryDirectory() as folder:
                await Recording(case, Path(folder)).record(Path(out))

    cases = tomllib.loads(Path(cases).read_text())["case"]
    await asyncio.gather(*(record(case) for case in cases if not names or case["name"] in names))


asyncio.run(main(*sys.argv[1:]))
