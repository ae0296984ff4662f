// ExportVm and its HttpNfcLease. QEMU writes the streamOptimized disks.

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
)

const leasePrefix = "lease-"

var leasePattern = regexp.MustCompile(`type="HttpNfcLease">` + leasePrefix + `([^<]*)`)

func (e *estate) serveExport(w http.ResponseWriter, r *http.Request, method, id string, body []byte) bool {
	g := e.guests[strings.TrimPrefix(id, leasePrefix)]
	leased := leasePattern.FindSubmatch(body)
	switch {
	case r.URL.Path == "/nfc":
		serveStream(w, e.guests[r.URL.Query().Get("vm")].disks[number(r, "disk")])
	case method == "ExportVm" && g != nil && g.isOn():
		fail(w, "InvalidPowerState")
	case method == "ExportVm" && g != nil:
		g.leased = true
		respond(w, method, `<returnval type="HttpNfcLease">`+leasePrefix+id+`</returnval>`)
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
