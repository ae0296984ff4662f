// Snapshots and changed-block tracking. Under a snapshot, a guest's writes go to a delta, which
// reaches the flat file only when the last snapshot is removed. Without one, a running VM holds a
// lock on its flat files. With the option vmfs6 it holds the lock under a snapshot too, and reads get
// the status 500 (github.com/PegaProx/project-pegaprox/issues/553, and the live mode in
// frontend/src/lib/migration/pipeline.ts of github.com/adminsyspro/proxcenter-ui).

package main

import (
	"encoding/xml"
	"fmt"
	"net/http"
	"os"
	"strings"

	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/types"
)

const (
	blockSize = 64 << 10
	pageSize  = 16 << 20 // the least part of a disk that one query covers
	seekData  = 3
	seekHole  = 4
)

type disk struct {
	device      types.VirtualDisk // as it was created
	flat        string
	size        int64
	isRawDevice bool
	delta       []write
	changes     map[int64][]int // the epochs in which each block was written
}

type write struct {
	offset int64
	data   []byte
}

func (g *guest) devices() object.VirtualDeviceList {
	return g.vm.Config.Hardware.Device
}

func (g *guest) tracks() bool {
	return g.vm.Config.ChangeTrackingEnabled != nil && *g.vm.Config.ChangeTrackingEnabled
}

func (g *guest) changeID(epoch int) string {
	return fmt.Sprintf("52 de c0 d9 %02x/%d", g.history, epoch)
}

func (g *guest) write(d *disk, offset int64, data []byte, isTracked bool) {
	d.delta = append(d.delta, write{offset, data})
	if len(g.snapshots) == 0 {
		d.consolidate()
	}
	if d.changes == nil {
		d.changes = map[int64][]int{}
	}
	for block := offset / blockSize; isTracked && block*blockSize < offset+int64(len(data)); block++ {
		d.changes[block] = append(d.changes[block], g.epoch)
	}
}

func (d *disk) consolidate() {
	file, err := os.OpenFile(d.flat, os.O_WRONLY, 0)
	must(err)
	defer file.Close()
	for _, pending := range d.delta {
		_, err = file.WriteAt(pending.data, pending.offset)
		must(err)
	}
	d.delta = nil
}

// describe returns the VM's devices, with disks that are this many snapshots deep.
func (g *guest) describe(depth int, changeID string) []types.BaseVirtualDevice {
	devices := g.devices().Select(func(device types.BaseVirtualDevice) bool {
		_, isDisk := device.(*types.VirtualDisk)
		return !isDisk
	})
	for _, d := range g.disks {
		device, backing := d.device, *d.device.Backing.(*types.VirtualDiskFlatVer2BackingInfo)
		device.CapacityInKB, device.CapacityInBytes, device.Backing = d.size/1024, d.size, &backing
		if depth > 0 {
			parent := backing
			backing.Parent = &parent
			backing.FileName = strings.TrimSuffix(parent.FileName, ".vmdk") + "-000001.vmdk"
		}
		if g.tracks() {
			backing.ChangeId = changeID
		}
		if d.isRawDevice {
			device.Backing = &types.VirtualDiskRawDiskMappingVer1BackingInfo{
				VirtualDeviceFileBackingInfo: backing.VirtualDeviceFileBackingInfo,
			}
		}
		devices = append(devices, &device)
	}
	return devices
}

// publish updates the VM's disks. Only a stopped VM states their present change ID.
func (g *guest) publish() {
	changeID := ""
	if !g.isOn() {
		changeID = g.changeID(g.epoch)
	}
	simulator.Map.WithLock(g.vm, func() {
		change := types.PropertyChange{Name: "config.hardware.device", Val: g.describe(len(g.snapshots), changeID)}
		simulator.Map.Update(g.vm, []types.PropertyChange{change})
	})
}

func (e *estate) refuseRead(w http.ResponseWriter, r *http.Request) bool {
	for _, g := range e.guests {
		for _, d := range g.disks {
			if !strings.HasSuffix(d.flat, strings.TrimPrefix(r.URL.Path, "/folder")) {
				continue
			}
			if g.vsan {
				http.NotFound(w, r)
			} else if g.isOn() && (g.vmfs6 || len(g.snapshots) == 0) {
				http.Error(w, "the file is locked", http.StatusInternalServerError)
			} else {
				return false
			}
			return true
		}
	}
	return false
}

// owner returns the guest that has this ID or a snapshot with it, or nil.
func (e *estate) owner(id string) *guest {
	for _, g := range e.guests {
		if _, isOwn := g.snapshots[id]; isOwn {
			return g
		}
	}
	return e.guests[id]
}

func (e *estate) serveTracking(w http.ResponseWriter, r *http.Request, method, id string, body []byte) bool {
	g := e.owner(id)
	if g == nil || r.Header.Get("Cookie") == "" {
		return false
	}
	switch {
	case method == "QueryChangedDiskAreas":
		g.queryChanges(w, body)
	case method == "ShutdownGuest" && g.stubborn:
		respond(w, method, "")
	case method == "PowerOnVM_Task" && g.leased:
		fail(w, "InvalidState")
	case method == "ShutdownGuest" || strings.HasSuffix(method, "_Task"):
		g.writeSomething()
		wasOn := g.isOn()
		e.next.ServeHTTP(w, r)
		g.follow(wasOn)
	default:
		return false
	}
	return true
}

// follow applies the effects of a method that govmomi has carried out.
func (g *guest) follow(wasOn bool) {
	if wasOn && !g.isOn() {
		g.epoch++
	}
	for id := range g.snapshots {
		if simulator.Map.Get(types.ManagedObjectReference{Type: "VirtualMachineSnapshot", Value: id}) == nil {
			delete(g.snapshots, id)
		}
	}
	if info := g.vm.Snapshot; info != nil && info.CurrentSnapshot != nil {
		if _, isKnown := g.snapshots[info.CurrentSnapshot.Value]; !isKnown {
			g.epoch++
			snapshot := simulator.Map.Get(*info.CurrentSnapshot).(*simulator.VirtualMachineSnapshot)
			snapshot.Config.Hardware.Device = g.describe(len(g.snapshots), g.changeID(g.epoch))
			g.snapshots[snapshot.Self.Value] = g.epoch
		}
	}
	for _, d := range g.disks {
		if len(g.snapshots) == 0 {
			d.consolidate()
		}
	}
	g.publish()
}

func (g *guest) queryChanges(w http.ResponseWriter, body []byte) {
	var query struct {
		Snapshot string `xml:"Body>QueryChangedDiskAreas>snapshot"`
		Key      int32  `xml:"Body>QueryChangedDiskAreas>deviceKey"`
		Start    int64  `xml:"Body>QueryChangedDiskAreas>startOffset"`
		ChangeID string `xml:"Body>QueryChangedDiskAreas>changeId"`
	}
	must(xml.Unmarshal(body, &query))
	until, hasSnapshot := g.snapshots[query.Snapshot]
	if !hasSnapshot {
		until = g.epoch + 1
	}
	since := 0
	for query.ChangeID != "*" && since <= g.epoch && g.changeID(since) != query.ChangeID {
		since++
	}
	if !g.tracks() || since > g.epoch || !hasSnapshot && g.isOn() {
		fail(w, "FileFault")
		return
	}
	for _, d := range g.disks {
		if d.device.Key != query.Key {
			continue
		}
		end := query.Start + pageSize*(1+d.size>>30)
		if end > d.size {
			end = d.size
		}
		areas := d.changedAreas(query.Start, end, since, until)
		if query.ChangeID == "*" {
			areas = d.allocatedAreas(query.Start, end)
			// The query can leave out allocated areas and still succeed (VMware KB 2090639).
			if g.corrupt && query.Start > 0 {
				areas = ""
			}
		}
		respond(w, "QueryChangedDiskAreas", fmt.Sprintf(
			"<returnval><startOffset>%d</startOffset><length>%d</length>%s</returnval>",
			query.Start, end-query.Start, areas))
		return
	}
	fail(w, "NotFound")
}

func area(start, end int64) string {
	return fmt.Sprintf("<changedArea><start>%d</start><length>%d</length></changedArea>", start, end-start)
}

func (d *disk) changedAreas(start, end int64, since, until int) (areas string) {
	for offset := start; offset < end; offset += blockSize {
		for _, epoch := range d.changes[offset/blockSize] {
			if since <= epoch && epoch < until {
				areas += area(offset, offset+blockSize)
				break
			}
		}
	}
	return areas
}

func (d *disk) allocatedAreas(start, end int64) (areas string) {
	file, err := os.Open(d.flat)
	must(err)
	defer file.Close()
	for start < end {
		data, err := file.Seek(start, seekData)
		if err != nil || data >= end {
			break
		}
		start, err = file.Seek(data, seekHole)
		must(err)
		if start > end {
			start = end
		}
		areas += area(data, start)
	}
	return areas
}

const envelope = `<soapenv:Envelope xmlns:soapenv="http://schemas.xmlsoap.org/soap/envelope/" ` +
	`xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"><soapenv:Body>%s</soapenv:Body></soapenv:Envelope>`

func respond(w http.ResponseWriter, method, content string) {
	fmt.Fprintf(w, envelope, fmt.Sprintf(`<%sResponse xmlns="urn:vim25">%s</%[1]sResponse>`, method, content))
}

func fail(w http.ResponseWriter, class string) {
	w.WriteHeader(http.StatusInternalServerError)
	fmt.Fprintf(w, envelope, fmt.Sprintf(
		`<soapenv:Fault><faultstring></faultstring><detail><%sFault xsi:type="%[1]s"/></detail></soapenv:Fault>`, class))
}
