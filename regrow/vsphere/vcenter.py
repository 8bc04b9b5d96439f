"""The client for vCenter. Only this module imports pyvmomi.

It reads through the property collector, which returns many objects in one call. The names of
properties, events and privileges are those of the vSphere Web Services API reference.
"""

from __future__ import annotations

import ssl
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from http.client import HTTPException
from typing import Any

from pyVmomi import SoapStubAdapter, vim, vmodl

from functions.clients.tls_errors import clear_tls_errors
from functions.domain.objects.printable import excerpt
from functions.errors import ConfigurationError, RegrowError, RetryableError
from regrow.vsphere.facts import EventKind, Power, Vm, VmEvent
from regrow.vsphere.record import Outcome, Repair

# This is the first version with vmFailoverInProgress.
_API_VERSION = "vim.version.v7_0_2_0"
_TIMEOUT_S = 15
_TASK_WAIT_S = 5.0
# QueryEvents returns no more.
_MAX_EVENTS = 1000
_LONGEST_BACKOFF = timedelta(minutes=1)
# By default, vCenter Single Sign-On locks an account after five failed logins in three minutes.
_RETRY_PASSWORD_AFTER = timedelta(minutes=5)
_PRIVILEGES = {
    Repair.POWER_ON: "VirtualMachine.Interact.PowerOn",
    Repair.REBOOT_GUEST: "VirtualMachine.Interact.Reset",
    Repair.RESET: "VirtualMachine.Interact.Reset",
}
# The filter matches an event's own type, so the subtypes are listed too.
_EVENTS = {
    "VmPoweredOnEvent": EventKind.POWERED_ON,
    "DrsVmPoweredOnEvent": EventKind.POWERED_ON,
    "com.vmware.vc.ha.VmRestartedByHAEvent": EventKind.POWERED_ON,
    "VmPoweredOffEvent": EventKind.POWERED_OFF,
    "VmPowerOffOnIsolationEvent": EventKind.POWERED_OFF,
    "VmShutdownOnIsolationEvent": EventKind.POWERED_OFF,
    "VmGuestShutdownEvent": EventKind.SHUTDOWN_REQUESTED,
    "VmGuestRebootEvent": EventKind.REBOOT_REQUESTED,
    "VmResettingEvent": EventKind.RESET,
    "VmDasBeingResetEvent": EventKind.RESET,
    "VmDasBeingResetWithScreenshotEvent": EventKind.RESET,
}
_INVENTORY = {
    vim.VirtualMachine: (
        "name", "config.uuid", "recentTask", "runtime.powerState", "runtime.connectionState",
        "runtime.host", "runtime.question", "runtime.vmFailoverInProgress", "runtime.cleanPowerOff",
    ),
    vim.HostSystem: ("name", "parent", "runtime.connectionState"),
}  # fmt: skip
_Collector = vmodl.query.PropertyCollector
_Properties = Mapping[str, Any]


@dataclass(frozen=True)
class Login:
    """The address of a vCenter and an account there. `password` is read anew for each login."""

    host: str
    port: int
    user: str
    password: Callable[[], str] = field(repr=False)
    tls: ssl.SSLContext = field(repr=False)

    def __str__(self) -> str:
        return f"vCenter at {self.host}{'' if self.port == 443 else f':{self.port}'}"


@dataclass(frozen=True)
class _Session:
    stub: Any
    content: Any
    key: str
    view: Any


class VCenter:
    """Each method raises RegrowError with one sentence, which never has the password."""

    def __init__(self, login: Login, clock: Callable[[], datetime]) -> None:
        self._login, self._clock = login, clock
        self._session: _Session | None = None
        self._password = ""
        self._ahead = timedelta(0)
        """How far vCenter's clock is ahead of Regrow's."""
        self._failure: tuple[RegrowError, datetime] | None = None
        self._backoff = timedelta(0)

    def vms(self) -> list[Vm]:
        """Return all VMs that the account may read. After a failure, this backs off."""
        if self._failure:
            error, retry_at = self._failure
            if self._clock() < retry_at and self._login.password() == self._password:
                raise error.with_traceback(None)
        try:
            vms = self._call("list VMs", self._read_vms)
        except RegrowError as error:
            self._backoff = min(2 * self._backoff or timedelta(seconds=5), _LONGEST_BACKOFF)
            wait = _RETRY_PASSWORD_AFTER if isinstance(error, _LoginError) else self._backoff
            self._failure = (error, self._clock() + wait)
            raise
        self._failure, self._backoff = None, timedelta(0)
        return vms

    def events(self, vm: Vm) -> tuple[VmEvent, ...]:
        """Return the VM's events about its power, oldest first."""

        def query(session: _Session) -> list[Any]:
            spec = vim.event.EventFilterSpec
            about = spec.ByEntity(entity=vim.VirtualMachine(vm.id), recursion="self")
            wanted = spec(entity=about, eventTypeId=list(_EVENTS), disableFullMessage=True)
            return list(session.content.eventManager.QueryEvents(wanted))

        events, answer = [], self._call(f"read the events of {vm.name}", query)
        if len(answer) >= _MAX_EVENTS:
            raise RetryableError(f"{vm.name} has too many events, so the newest may be missing.")
        for raw in answer:
            if kind := _EVENTS.get(getattr(raw, "eventTypeId", raw._wsdlName)):
                at = (raw.createdTime - self._ahead).astimezone(UTC)
                events.append(VmEvent(raw.key, kind, at, excerpt(raw.userName or "")))
        return tuple(sorted(events, key=lambda event: event.key))

    def missing_privileges(self, vms: Collection[Vm], repairs: Iterable[Repair]) -> list[str]:
        """Return a sentence for each privilege that these repairs need and the account lacks."""
        wanted = sorted({_PRIVILEGES[repair] for repair in repairs})
        names = {vm.id: vm.name for vm in vms}

        def ask(session: _Session) -> Iterable[Any]:
            entities = [vim.VirtualMachine(one) for one in names]
            manager = session.content.authorizationManager
            return list(manager.HasPrivilegeOnEntities(entities, session.key, wanted))

        lacking = defaultdict(list)
        for answer in self._call("check privileges", ask) if vms else ():
            for one in answer.privAvailability:
                if not one.isGranted:
                    lacking[one.privId].append(names[answer.entity._moId])
        return [
            self._lacks(privilege, f"on {on[0]}" if len(on) == 1 else f"on {len(on)} VMs")
            for privilege, on in lacking.items()
        ]

    def clusters_without_ha(self, ids: Collection[str]) -> list[str]:
        """Return the names of those compute resources that restart no VMs of a dead host."""

        def read(session: _Session) -> Iterable[_Properties]:
            view = session.content.viewManager.CreateContainerView(
                session.content.rootFolder, [vim.ComputeResource], True
            )
            found = _retrieve(session, [_in_view(view)], {vim.ComputeResource: paths})
            view.DestroyView()
            return [found[one] for one in ids if one in found]

        paths, names = ("name", "configurationEx"), []
        for cluster in self._call("read clusters", read):
            ha = getattr(cluster.get("configurationEx"), "dasConfig", None)
            if not (ha and ha.enabled and ha.hostMonitoring != "disabled"):
                names.append(excerpt(cluster.get("name", "")))
        return sorted(names)

    def repair(self, vm: Vm, repair: Repair) -> Outcome:
        """Start the repair. After an error, it is not known whether vCenter has carried it out."""

        def start(session: _Session) -> Any:
            target = vim.VirtualMachine(vm.id, session.stub)
            if repair is not Repair.REBOOT_GUEST:
                return target.ResetVM_Task() if repair is Repair.RESET else target.PowerOnVM_Task()
            try:
                target.RebootGuest()
            except vim.fault.ToolsUnavailable:
                return Outcome.NO_TOOLS
            return Outcome.ACCEPTED

        what = f"{repair.value} {vm.name}"
        started = self._call(what, start)
        if isinstance(started, Outcome):
            return started
        return self._call(what, lambda session: _await_task(session, started))

    def log_out(self) -> None:
        if self._session:
            self._call("log out", lambda session: session.content.sessionManager.Logout())
            self._session = None

    def _read_vms(self, session: _Session) -> list[Vm]:
        # This call also finds an expired session, for which the property collector raises no fault.
        now = vim.ServiceInstance("ServiceInstance", session.stub).CurrentTime()
        self._ahead = now - self._clock()
        tasks = _Collector.TraversalSpec(type=vim.VirtualMachine, path="recentTask")
        wanted = {**_INVENTORY, vim.Task: ("info.state",)}
        found = _retrieve(session, [_in_view(session.view, tasks)], wanted)
        return [_vm(id_, one, found) for id_, one in found.items() if "config.uuid" in one]

    def _call[T](self, what: str, call: Callable[[_Session], T]) -> T:
        """Make the call in a session. If that has expired, log in again and repeat the call."""
        try:
            if self._session:
                try:
                    return call(self._session)
                except vim.fault.NotAuthenticated:
                    self._session = None
            self._session = self._log_in()
            return call(self._session)
        except RegrowError:
            raise
        # For an answer that is not SOAP, pyvmomi raises errors of any class.
        except Exception as error:
            clear_tls_errors()
            raise self._translated(what, error) from None

    def _log_in(self) -> _Session:
        login = self._login
        self._password = login.password()
        # SmartConnect would first ask for the versions, without a timeout.
        stub = SoapStubAdapter(
            login.host,
            login.port,
            version=_API_VERSION,
            sslContext=login.tls,
            httpConnectionTimeout=_TIMEOUT_S,
            connectionPoolTimeout=5,
        )
        content = vim.ServiceInstance("ServiceInstance", stub).RetrieveContent()
        if content.about.apiType != "VirtualCenter":
            raise ConfigurationError(f"{login.host} is an ESXi host, but Regrow needs a vCenter.")
        key = content.sessionManager.Login(login.user, self._password).key
        view = content.viewManager.CreateContainerView(content.rootFolder, list(_INVENTORY), True)
        return _Session(stub, content, key, view)

    def _translated(self, what: str, error: Exception) -> RegrowError:
        login = self._login
        if isinstance(error, vim.fault.InvalidLogin):
            return _LoginError(f"{login} refuses the user {excerpt(login.user)} or its password.")
        if isinstance(error, vim.fault.NoPermission):
            lacks = self._lacks(error.privilegeId or "System.View", f"to {what}")
            return ConfigurationError(lacks) if self._session else _LoginError(lacks)
        if isinstance(error, ssl.SSLCertVerificationError):
            return ConfigurationError(
                f"The certificate of {login} is not trusted ({error.verify_message.rstrip('.')}), "
                "so check --server, and name its CA with --ca-file."
            )
        is_fault = isinstance(error, vmodl.MethodFault)
        fault: Any = error
        said = (fault.msg or fault._wsdlName) if is_fault else str(error)
        said = excerpt(said.replace(self._password, "***").rstrip("."), 200)
        if is_fault:
            return RetryableError(f"{login} failed to {what}: {said}.")
        if isinstance(error, OSError):
            return RetryableError(f"{login} does not answer: {said}.")
        said = said if isinstance(error, HTTPException) else "the answer is not SOAP"
        return RetryableError(f"{login} does not serve the vSphere API: {said}.")

    def _lacks(self, privilege: str, where: str) -> str:
        return f"The user {excerpt(self._login.user)} lacks the privilege {privilege} {where}."


class _LoginError(ConfigurationError):
    """vCenter refuses the account."""


def _in_view(view: Any, *further: Any) -> Any:
    path = _Collector.TraversalSpec(type=vim.view.ContainerView, path="view", selectSet=[*further])
    return _Collector.ObjectSpec(obj=view, skip=True, selectSet=[path])


def _retrieve(
    session: _Session, objects: Sequence[Any], paths: Mapping[Any, Sequence[str]]
) -> dict[str, _Properties]:
    """Return the properties of each object by its id. `unreadable` is set if vCenter hid some."""
    wanted = [_Collector.PropertySpec(type=kind, pathSet=[*one]) for kind, one in paths.items()]
    spec = _Collector.FilterSpec(objectSet=objects, propSet=wanted)
    collector = session.content.propertyCollector
    page = collector.RetrievePropertiesEx([spec], _Collector.RetrieveOptions())
    found: dict[str, _Properties] = {}
    while page:
        for one in page.objects:
            values = {value.name: value.val for value in one.propSet}
            found[one.obj._moId] = values | {"unreadable": bool(one.missingSet)}
        page = page.token and collector.ContinueRetrievePropertiesEx(page.token)
    return found


def _await_task(session: _Session, task: Any) -> Outcome:
    """Raise the fault of a task that fails soon. Of one that still runs, its event will tell."""
    deadline = time.monotonic() + _TASK_WAIT_S
    while time.monotonic() < deadline:
        paths = {vim.Task: ("info.state", "info.error")}
        info = _retrieve(session, [_Collector.ObjectSpec(obj=task)], paths).get(task._moId, {})
        if info.get("info.state") == "error":
            raise info["info.error"]
        if info.get("info.state") == "success":
            return Outcome.ACCEPTED
        time.sleep(0.1)
    return Outcome.UNKNOWN


def _vm(id_: str, vm: _Properties, found: Mapping[str, _Properties]) -> Vm:
    host = found.get(vm["runtime.host"]._moId, {}) if "runtime.host" in vm else {}
    name, host_name = excerpt(vm.get("name", id_)), excerpt(host.get("name", "unknown"))
    power = next((one for one in Power if one.value == vm.get("runtime.powerState")), Power.UNKNOWN)
    unreachable = busy = ""
    if "runtime.connectionState" not in host:
        unreachable = f"Regrow lacks the privilege System.Read on the host of its VM {name}"
    elif host["runtime.connectionState"] != "connected":
        unreachable = f"its host {host_name} is {host['runtime.connectionState']}"
    elif vm["unreadable"] or power is Power.UNKNOWN:
        unreachable = f"vCenter does not show the state of its VM {name}"
    elif vm.get("runtime.connectionState") != "connected":
        unreachable = f"its VM {name} is {vm.get('runtime.connectionState')}"
    tasks = {found.get(task._moId, {}).get("info.state") for task in vm.get("recentTask", ())}
    if vm.get("runtime.vmFailoverInProgress"):
        busy = "vSphere HA is restarting it"
    elif vm.get("runtime.question"):
        busy = "vCenter has a question about it, which you must answer"
    elif not tasks <= {"success", "error"}:
        busy = "a task is running on it"
    return Vm(
        id_,
        name,
        vm["config.uuid"].lower(),
        power,
        host_name,
        cluster=host["parent"]._moId if "parent" in host else "",
        unreachable=unreachable,
        busy=busy,
        was_shut_down=vm.get("runtime.cleanPowerOff"),
    )
