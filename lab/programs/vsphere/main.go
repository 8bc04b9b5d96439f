// Command vsphere runs govmomi's simulator of vCenter, with what its drills need in addition:
//
//   - VmResettingEvent and VmGuestRebootEvent, as the vSphere API reference describes them
//   - a password and privileges for the user "regrow". Any other user may do everything
//   - /lab/state, /lab/crash and /lab/set, by which a drill watches and causes faults
//
// It prints "up" when it listens, and ends when its standard input closes.
package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"sync"

	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/methods"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/soap"
	"github.com/vmware/govmomi/vim25/types"
)

const user = "regrow"

// privileges has the privilege that each method needs, by the API reference.
var privileges = map[string]string{
	"PowerOnVM_Task": "VirtualMachine.Interact.PowerOn",
	"ResetVM_Task":   "VirtualMachine.Interact.Reset",
	"RebootGuest":    "VirtualMachine.Interact.Reset",
}

type settings struct {
	Password string
	Denied   string // a privilege that the user lacks
	NoTools  bool   // VMware Tools runs in no guest
}

type lab struct {
	sync.Mutex
	settings
	registry *simulator.Registry
	calls    []string            // the methods that the user has called
	boots    map[string][]string // by VM: the method that began each boot, with its caller
}

// handle runs before the simulator answers a call.
func (l *lab) handle(ctx *simulator.Context, method *simulator.Method) (mo.Reference, types.BaseMethodFault) {
	l.Lock()
	defer l.Unlock()
	if login, ok := method.Body.(*types.Login); ok && login.UserName == user {
		l.calls = append(l.calls, method.Name)
		if login.Password != l.Password {
			return nil, &types.InvalidLogin{}
		}
	}
	if ctx.Session == nil {
		return nil, nil
	}
	needed, boots := privileges[method.Name]
	if ctx.Session.UserName == user {
		l.calls = append(l.calls, method.Name)
		if method.Name == "HasPrivilegeOnEntities" {
			// The simulator prefers an object that it knows to the one that is returned here.
			method.This = types.ManagedObjectReference{Type: "LabAuthorization"}
			return &authorization{method.This, l.Denied}, nil
		}
		if boots && needed == l.Denied {
			return nil, &types.NoPermission{Object: &method.This, PrivilegeId: needed}
		}
	}
	if vm, ok := l.registry.Get(method.This).(*simulator.VirtualMachine); ok && boots {
		return nil, l.boot(ctx, vm, method.Name)
	}
	return nil, nil
}

func (l *lab) boot(ctx *simulator.Context, vm *simulator.VirtualMachine, method string) types.BaseMethodFault {
	isOn := vm.Runtime.PowerState == types.VirtualMachinePowerStatePoweredOn
	if isOn == (method == "PowerOnVM_Task") {
		return nil // The simulator refuses it.
	}
	switch method {
	case "RebootGuest":
		if l.NoTools {
			return &types.ToolsUnavailable{}
		}
		l.post(ctx, &types.VmGuestRebootEvent{VmEvent: about(vm)})
	case "ResetVM_Task":
		l.post(ctx, &types.VmResettingEvent{VmEvent: about(vm)})
	}
	ctx.WithLock(vm, func() {
		vm.Runtime.CleanPowerOff = nil
		vm.Guest.ToolsRunningStatus = string(types.VirtualMachineToolsRunningStatusGuestToolsRunning)
	})
	l.boots[vm.Name] = append(l.boots[vm.Name], ctx.Session.UserName+" "+method)
	return nil
}

func (l *lab) post(ctx *simulator.Context, event types.BaseEvent) {
	events := l.registry.EventManager()
	ctx.WithLock(events, func() { events.PostEvent(ctx, &types.PostEvent{EventToPost: event}) })
}

func about(vm *simulator.VirtualMachine) types.VmEvent {
	name := types.EntityEventArgument{Name: vm.Name}
	return types.VmEvent{Event: types.Event{
		Vm:                   &types.VmEventArgument{EntityEventArgument: name, Vm: vm.Self},
		FullFormattedMessage: vm.Name,
	}}
}

// nobody returns the context of something that no user has caused.
func (l *lab) nobody() *simulator.Context {
	return &simulator.Context{Context: context.Background(), Session: &simulator.Session{}, Map: l.registry}
}

func (l *lab) state(answer http.ResponseWriter, _ *http.Request) {
	l.Lock()
	defer l.Unlock()
	ctx, vms := l.nobody(), map[string]any{}
	for _, entity := range l.registry.All("VirtualMachine") {
		vm := entity.(*simulator.VirtualMachine)
		ctx.WithLock(vm, func() {
			vms[vm.Name] = map[string]any{
				"id":    vm.Self.Value,
				"uuid":  vm.Config.Uuid,
				"host":  vm.Runtime.Host.Value,
				"on":    vm.Runtime.PowerState == types.VirtualMachinePowerStatePoweredOn,
				"boots": append([]string{}, l.boots[vm.Name]...),
			}
		})
	}
	if err := json.NewEncoder(answer).Encode(map[string]any{"vms": vms, "calls": l.calls}); err != nil {
		log.Print(err)
	}
}

// crash powers a VM off without a user and without a shutdown.
func (l *lab) crash(_ http.ResponseWriter, request *http.Request) {
	reference := types.ManagedObjectReference{Type: "VirtualMachine", Value: request.FormValue("vm")}
	ctx, vm := l.nobody(), l.registry.Get(reference).(*simulator.VirtualMachine)
	ctx.WithLock(vm, func() {
		vm.Runtime.PowerState = types.VirtualMachinePowerStatePoweredOff
		vm.Runtime.CleanPowerOff = types.NewBool(false)
	})
	l.post(ctx, &types.VmPoweredOffEvent{VmEvent: about(vm)})
}

func (l *lab) set(answer http.ResponseWriter, request *http.Request) {
	l.Lock()
	defer l.Unlock()
	if err := json.NewDecoder(request.Body).Decode(&l.settings); err != nil {
		http.Error(answer, err.Error(), http.StatusBadRequest)
	}
}

// authorization replaces the simulator's manager, which grants every privilege.
type authorization struct {
	types.ManagedObjectReference
	denied string
}

func (a *authorization) HasPrivilegeOnEntities(request *types.HasPrivilegeOnEntities) soap.HasFault {
	answer := &types.HasPrivilegeOnEntitiesResponse{}
	for _, entity := range request.Entity {
		has := types.EntityPrivilege{Entity: entity}
		for _, id := range request.PrivId {
			has.PrivAvailability = append(has.PrivAvailability, types.PrivilegeAvailability{PrivId: id, IsGranted: id != a.denied})
		}
		answer.Returnval = append(answer.Returnval, has)
	}
	return &methods.HasPrivilegeOnEntitiesBody{Res: answer}
}

func main() {
	listen := flag.String("listen", "", "HOST:PORT")
	keys := flag.String("keys", "", "the folder with server.crt and server.key")
	vms := flag.Int("vms", 4, "the number of VMs")
	hosts := flag.Int("hosts", 3, "the number of hosts")
	flag.Parse()
	certificate, err := tls.LoadX509KeyPair(*keys+"/server.crt", *keys+"/server.key")
	if err != nil {
		log.Fatal(err)
	}
	model := simulator.VPX()
	model.Host, model.ClusterHost, model.Machine = 0, *hosts, *vms
	model.Autostart = false // The VMs have run for long, so no event shows their boot.
	defer model.Remove()
	if err := model.Create(); err != nil {
		log.Fatal(err)
	}
	l := &lab{registry: model.Map(), calls: []string{}, boots: map[string][]string{}}
	// The simulator chooses hosts at random. A drill must know which VMs share one.
	all := l.registry.All("HostSystem")
	for index, entity := range l.registry.All("VirtualMachine") {
		host := all[index%len(all)].Reference()
		runtime := &entity.(*simulator.VirtualMachine).Runtime
		runtime.Host, runtime.PowerState = &host, types.VirtualMachinePowerStatePoweredOn
	}
	l.registry.Handler = l.handle
	service := model.Service
	service.Listen = &url.URL{Host: *listen}
	service.TLS = &tls.Config{Certificates: []tls.Certificate{certificate}}
	service.ServeMux = http.NewServeMux()
	service.ServeMux.HandleFunc("/lab/state", l.state)
	service.ServeMux.HandleFunc("/lab/crash", l.crash)
	service.ServeMux.HandleFunc("/lab/set", l.set)
	service.NewServer()
	fmt.Println("up")
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		log.Print(err)
	}
}
