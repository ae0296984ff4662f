// govmomi lists a new VM before it has built it, and then sets some of its properties without
// telling property collectors. A collector that first sees the VM in between would never learn that
// it is connected. vSphere reports every change of a watched property, so this file reports those.

package main

import (
	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/types"
)

type creationReporter struct{}

func (creationReporter) Reference() types.ManagedObjectReference {
	return types.ManagedObjectReference{Type: "CreationReporter", Value: "creation-reporter"}
}

func (creationReporter) PutObject(mo.Reference) {}

func (creationReporter) RemoveObject(types.ManagedObjectReference) {}

// UpdateObject acts on the last step of a creation, which changes only the VM's name.
func (creationReporter) UpdateObject(object mo.Reference, changes []types.PropertyChange) {
	vm, isVM := object.(*mo.VirtualMachine)
	if !isVM || len(changes) != 1 || changes[0].Name != "name" || vm.Runtime.Host == nil {
		return
	}

	simulator.Map.Update(vm, []types.PropertyChange{
		{Name: "runtime.connectionState", Val: vm.Runtime.ConnectionState},
		{Name: "runtime.powerState", Val: vm.Runtime.PowerState},
		{Name: "runtime.host", Val: *vm.Runtime.Host},
		{Name: "config.hardware.device", Val: vm.Config.Hardware.Device},
	})
}
