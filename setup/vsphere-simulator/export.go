// ExportVm, ExportSnapshot and their HttpNfcLease. QEMU writes the streamOptimized disks.
//
// Only ExportSnapshot works while the VM runs (soapExportSnapshot in frontend/src/lib/vmware/soap.ts of
// github.com/adminsyspro/proxcenter-ui). Its task runs until the lease ends (the API reference), so
// the VM is assumed to be too busy to remove the snapshot until then.
//
//	/test/expire-leases     ends all leases, as five minutes without progress do
//	/test/space?free=BYTES  sets the datastores' free space; with "stale", their summaries show it
//	                        only after RefreshDatastore

package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"

	"github.com/vmware/govmomi/simulator"
)

const leasePrefix = "lease-"

var leasePattern = regexp.MustCompile(`type="HttpNfcLease">` + leasePrefix + `([^<]*)`)

func (e *estate) serveExport(w http.ResponseWriter, r *http.Request, method, id string, body []byte) bool {
	g := e.owner(strings.TrimPrefix(id, leasePrefix))
	leased := leasePattern.FindSubmatch(body)
	switch {
	case r.URL.Path == "/nfc":
		serveStream(w, e.guests[r.URL.Query().Get("vm")].disks[number(r, "disk")])
	case method == "ExportVm" && g != nil && g.isOn():
		fail(w, "InvalidPowerState")
	case (method == "ExportVm" || method == "ExportSnapshot") && g != nil:
		g.leased, g.lessee = true, r.Header.Get("Cookie")
		respond(w, method, `<returnval type="HttpNfcLease">`+leasePrefix+g.vm.Self.Value+`</returnval>`)
	case method == "RemoveSnapshot_Task" && g != nil && g.leased:
		fail(w, "TaskInProgress")
	case method == "Logout":
		for _, other := range e.guests {
			other.leased = other.leased && other.lessee != r.Header.Get("Cookie")
		}
		return false
	case r.URL.Path == "/test/expire-leases":
		for _, other := range e.guests {
			other.leased = false
		}
	case r.URL.Path == "/test/space":
		e.free = number(r, "free")
		if !r.URL.Query().Has("stale") {
			e.publishFreeSpace()
		}
	case method == "RefreshDatastore":
		e.publishFreeSpace()
		respond(w, method, "")
	case method == "RetrievePropertiesEx" && leased != nil:
		respond(w, method, e.guests[string(leased[1])].describeLease())
	case leased != nil:
		g.leased = method == "HttpNfcLeaseProgress"
		respond(w, method, "")
	default:
		return false
	}
	return true
}

func (e *estate) publishFreeSpace() {
	for _, store := range simulator.Map.All("Datastore") {
		store.(*simulator.Datastore).Summary.FreeSpace = e.free
	}
}

func (g *guest) describeLease() string {
	id, urls := g.vm.Self.Value, ""
	for position := range g.disks {
		urls += fmt.Sprintf("<deviceUrl><key>/%s/ParaVirtualSCSIController0:%d</key>"+
			"<url>https://*/nfc?vm=%[1]s&amp;disk=%[2]d</url><disk>true</disk></deviceUrl>", id, position)
	}
	return `<returnval><objects><obj type="HttpNfcLease">` + leasePrefix + id + `</obj>` +
		"<propSet><name>state</name><val>ready</val></propSet>" +
		"<propSet><name>info</name><val>" + urls + "</val></propSet></objects></returnval>"
}

// serveStream adds what VMware writes after the grains and QEMU does not: a footer, and the marker of
// the end.
func serveStream(w http.ResponseWriter, d *disk) {
	const sector, footerMarker = 512, 3
	path := d.flat + ".stream"
	defer os.Remove(path)
	must(exec.Command("qemu-img", "convert", "-f", "raw", "-O", "vmdk", "-o", "subformat=streamOptimized", d.flat, path).Run())
	stream, err := os.ReadFile(path)
	must(err)
	end := sector * int(binary.LittleEndian.Uint64(stream[64:]))
	for end+12 <= len(stream) && binary.LittleEndian.Uint32(stream[end+8:]) > 0 {
		end += (12 + int(binary.LittleEndian.Uint32(stream[end+8:])) + sector - 1) / sector * sector
	}
	stream = append(stream, make([]byte, sector)...)[:end]
	marker := make([]byte, sector)
	marker[0], marker[12] = 1, footerMarker
	_, _ = w.Write(bytes.Join([][]byte{stream, marker, stream[:sector], make([]byte, sector)}, nil))
}
