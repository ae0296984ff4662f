// VMs whose disks hold data. Requests below /test/ create them and act as their guests:
//
//	/test/vm?name=N&disk=BYTES...  creates a VM, and returns its ID and then each disk's flat file.
//	                               Options: folder=a/b, mac, slot, memory (MiB), efi, tpm, off,
//	                               independent, rdm, vsan, vmfs6, a datastore for each disk, file for the
//	                               name of all disks' files, and used for the bytes that they take
//	/test/write?vm=ID&disk=N&offset=BYTES  writes the body; with "untracked" it is not reported
//	/test/set?vm=ID&...            busy=BOOL writes all the time and at shutdown; stubborn=BOOL ignores
//	                               shutdowns; grow=BYTES enlarges the first disk; reset forgets changes;
//	                               off counts the writes so far as made before a power-off;
//	                               corrupt=BOOL makes the tracking omit allocated areas
//	/test/snapshots?vm=ID          returns the number of snapshots

package main

import (
	"context"
	"fmt"
	"io"
	"math/rand"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/vmware/govmomi"
	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/types"
)

const vsanStore = "vsanDatastore"

type estate struct {
	sync.Mutex
	url    *url.URL
	next   http.Handler
	client *govmomi.Client
	guests map[string]*guest // by ID
	access access
	host   *object.HostSystem // of all guests
	free   int64              // bytes on each datastore
}

type guest struct {
	vm             *simulator.VirtualMachine
	disks          []*disk
	snapshots      map[string]int // the epoch of each snapshot, by ID
	history        int            // changes when tracking is reset
	epoch          int            // counts the snapshots and the power-offs
	busy, stubborn bool
	vsan, leased   bool
	corrupt, vmfs6 bool
	lessee         string // the cookie of the session that has the lease
}

func (g *guest) isOn() bool {
	return g.vm.Runtime.PowerState == types.VirtualMachinePowerStatePoweredOn
}

func (e *estate) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/test/vm" {
		e.create(w, r.URL.Query())
	} else if !e.serveGuest(w, r) {
		e.next.ServeHTTP(w, r)
	}
}

func (e *estate) serveGuest(w http.ResponseWriter, r *http.Request) bool {
	method, id, body := soapCall(r)
	e.Lock()
	defer e.Unlock()
	if e.access.serve(w, r, method, body) {
		return true
	}
	g, query := e.guests[r.URL.Query().Get("vm")], r.URL.Query()
	switch {
	case r.URL.Path == "/test/write":
		data, _ := io.ReadAll(r.Body)
		g.write(g.disks[number(r, "disk")], number(r, "offset"), data, !query.Has("untracked"))
	case r.URL.Path == "/test/set":
		g.set(query)
	case r.URL.Path == "/test/snapshots":
		fmt.Fprint(w, len(g.snapshots))
	case isRead(r):
		return e.refuseRead(w, r)
	default:
		return e.serveExport(w, r, method, id, body) || e.serveTracking(w, r, method, id, body)
	}
	return true
}

func (g *guest) set(query url.Values) {
	for name, flag := range map[string]*bool{"busy": &g.busy, "stubborn": &g.stubborn, "corrupt": &g.corrupt} {
		if query.Has(name) {
			*flag = query.Get(name) == "true"
		}
	}
	if size, err := strconv.ParseInt(query.Get("grow"), 10, 64); err == nil {
		g.disks[0].size = size
		must(os.Truncate(g.disks[0].flat, size))
	}
	if query.Has("off") {
		g.epoch++
	}
	if query.Has("reset") {
		g.history++
		for _, d := range g.disks {
			d.changes = nil
		}
	}
	g.publish()
}

func (e *estate) writeForever() {
	for range time.Tick(20 * time.Millisecond) {
		e.Lock()
		for _, g := range e.guests {
			g.writeSomething()
		}
		e.Unlock()
	}
}

// writeSomething writes random data or zeros to each disk of a busy guest, except to its first MiB.
func (g *guest) writeSomething() {
	for _, d := range g.disks {
		if !g.busy || !g.isOn() {
			return
		}
		data := make([]byte, 512*(1+rand.Intn(256)))
		if rand.Intn(4) > 0 {
			rand.Read(data)
		}
		sectors := (d.size - 1<<20 - int64(len(data))) / 512
		g.write(d, 1<<20+512*rand.Int63n(sectors+1), data, true)
	}
}

func (e *estate) create(w http.ResponseWriter, query url.Values) {
	ctx := context.Background()
	if e.client == nil {
		client, err := govmomi.NewClient(ctx, e.url, true)
		must(err)
		e.client = client
	}
	datacenter := simulator.Map.Any("Datacenter").(*simulator.Datacenter)
	folder := object.NewFolder(e.client.Client, datacenter.VmFolder)
	for _, name := range strings.FieldsFunc(query.Get("folder"), func(c rune) bool { return c == '/' }) {
		child, err := object.NewSearchIndex(e.client.Client).FindChild(ctx, folder, name)
		if child == nil {
			child, err = folder.CreateFolder(ctx, name)
		}
		must(err)
		folder = object.NewFolder(e.client.Client, child.Reference())
	}
	store := e.datastoreOf(query, 0)
	pool := object.NewResourcePool(e.client.Client, simulator.Map.Any("ResourcePool").Reference())
	directory := fmt.Sprint("guest-", len(e.guests))
	if e.host == nil {
		e.host = object.NewHostSystem(e.client.Client, simulator.Map.Any("HostSystem").Reference())
	}
	task, err := folder.CreateVM(ctx, e.configSpec(query, directory), pool, e.host)
	must(err)
	info, err := task.WaitForResult(ctx, nil)
	must(err)
	id := info.Result.(types.ManagedObjectReference)
	if !query.Has("off") {
		_, err = object.NewVirtualMachine(e.client.Client, id).PowerOn(ctx)
		must(err)
	}
	vm := simulator.Map.Get(id).(*simulator.VirtualMachine)
	vm.Capability.ChangeTrackingSupported = types.NewBool(true)
	vm.Guest.ToolsRunningStatus = "guestToolsRunning"
	vm.Datastore, vm.LayoutEx = []types.ManagedObjectReference{store.Self}, &types.VirtualMachineFileLayoutEx{}
	if used, err := strconv.ParseInt(query.Get("used"), 10, 64); err == nil {
		vm.LayoutEx.File = []types.VirtualMachineFileLayoutExFileInfo{{Type: "diskExtent", Size: used}}
	}
	g := &guest{vm: vm, snapshots: map[string]int{}, vsan: query.Has("vsan"), vmfs6: query.Has("vmfs6")}
	fmt.Fprintln(w, id.Value)
	for position, device := range g.devices().SelectByType((*types.VirtualDisk)(nil)) {
		root := e.datastoreOf(query, position).Info.GetDatastoreInfo().Url
		flat := filepath.Join(root, directory, fileStem(query, position)+"-flat.vmdk")
		d := &disk{device: *device.(*types.VirtualDisk), flat: flat}
		d.size, _ = strconv.ParseInt(query["disk"][position], 10, 64)
		d.isRawDevice = query.Has("rdm")
		descriptor := strings.TrimSuffix(flat, "-flat.vmdk") + ".vmdk"
		must(os.WriteFile(descriptor, []byte("# Disk DescriptorFile\n"), 0o600))
		must(os.Truncate(flat, 0))
		must(os.Truncate(flat, d.size))
		g.disks = append(g.disks, d)
		fmt.Fprintln(w, flat)
	}
	e.Lock()
	defer e.Unlock()
	e.guests[id.Value] = g
	e.publishFreeSpace()
	g.publish()
}

func fileStem(query url.Values, position int) string {
	if query.Has("file") {
		return query.Get("file")
	}
	return fmt.Sprint("disk", position)
}

func (e *estate) datastoreOf(query url.Values, position int) *simulator.Datastore {
	if names := query["datastore"]; position < len(names) {
		return e.datastore(names[position])
	}
	if query.Has("vsan") {
		return e.datastore(vsanStore)
	}
	return e.datastore("LocalDS_0")
}

func (e *estate) datastore(name string) *simulator.Datastore {
	for _, store := range simulator.Map.All("Datastore") {
		if store.Entity().Name == name {
			return store.(*simulator.Datastore)
		}
	}
	directory, err := os.MkdirTemp("", "datastore")
	must(err)
	for _, host := range simulator.Map.All("HostSystem") {
		system := host.(*simulator.HostSystem).ConfigManager.DatastoreSystem
		_, err = object.NewHostDatastoreSystem(e.client.Client, *system).CreateLocalDatastore(context.Background(), name, directory)
		must(err)
	}
	for _, store := range simulator.Map.All("Datastore") {
		if store.Entity().Name == vsanStore {
			store.(*simulator.Datastore).Summary.Type = "vsan"
		}
	}
	return e.datastore(name)
}

func (e *estate) configSpec(query url.Values, directory string) types.VirtualMachineConfigSpec {
	controller := &types.ParaVirtualSCSIController{}
	controller.Key, controller.SharedBus = 1000, types.VirtualSCSISharingNoSharing
	nic := &types.VirtualVmxnet3{}
	nic.Key, nic.MacAddress = 4000, query.Get("mac")
	nic.Backing = &types.VirtualEthernetCardNetworkBackingInfo{
		VirtualDeviceDeviceBackingInfo: types.VirtualDeviceDeviceBackingInfo{DeviceName: "VM Network"},
	}
	if slot, err := strconv.Atoi(query.Get("slot")); err == nil {
		nic.SlotInfo = &types.VirtualDevicePciBusSlotInfo{PciSlotNumber: int32(slot)}
	}
	devices := object.VirtualDeviceList{controller, nic}
	if query.Has("tpm") {
		devices = append(devices, &types.VirtualTPM{VirtualDevice: types.VirtualDevice{Key: 11000}})
	}
	for position := range query["disk"] {
		backing := &types.VirtualDiskFlatVer2BackingInfo{DiskMode: "persistent"}
		store := e.datastoreOf(query, position)
		if position > 0 {
			must(os.MkdirAll(filepath.Join(store.Info.GetDatastoreInfo().Url, directory), 0o700))
		}
		backing.FileName = fmt.Sprintf("[%s] %s/%s.vmdk", store.Name, directory, fileStem(query, position))
		if query.Has("independent") {
			backing.DiskMode = "independent_persistent"
		}
		d := &types.VirtualDisk{CapacityInKB: 1024}
		d.Key, d.ControllerKey, d.Backing = int32(2000+position), 1000, backing
		d.UnitNumber = types.NewInt32(int32(position))
		devices = append(devices, d)
	}
	changes, err := devices.ConfigSpec(types.VirtualDeviceConfigSpecOperationAdd)
	must(err)
	spec := types.VirtualMachineConfigSpec{
		Name: query.Get("name"), GuestId: "debian10_64Guest", Version: "vmx-19", NumCPUs: 1, MemoryMB: 64,
		Files:        &types.VirtualMachineFileInfo{VmPathName: fmt.Sprintf("[%s] %s/guest.vmx", e.datastoreOf(query, 0).Name, directory)},
		DeviceChange: changes,
	}
	if memory, err := strconv.ParseInt(query.Get("memory"), 10, 64); err == nil {
		spec.MemoryMB = memory
	}
	if query.Has("efi") {
		spec.Firmware = "efi"
	}
	return spec
}
