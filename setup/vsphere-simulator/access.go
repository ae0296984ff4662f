// What the user and the licence allow. govmomi grants everything.
//
//	/test/deny?privilege=P...  takes these privileges from the user, and returns all others
//	/test/free-licence         gives the host the free licence

package main

import (
	"encoding/xml"
	"fmt"
	"net/http"

	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/types"
)

// The edition that github.com/adminsyspro/proxcenter-ui treats as free, in
// frontend/src/app/api/v1/vmware/[id]/status/route.ts. Its API refuses changes.
const freeEdition = "esx.hypervisor.cpuPackageCoreLimited"

// The methods with which an import changes its source, and their privileges.
var requiredPrivileges = map[string]string{
	"CreateSnapshot_Task": "VirtualMachine.State.CreateSnapshot",
	"RemoveSnapshot_Task": "VirtualMachine.State.RemoveSnapshot",
	"ShutdownGuest":       "VirtualMachine.Interact.PowerOff",
	"PowerOffVM_Task":     "VirtualMachine.Interact.PowerOff",
	"PowerOnVM_Task":      "VirtualMachine.Interact.PowerOn",
}

type access struct {
	denied map[string]bool
	isFree bool
}

func (a *access) serve(w http.ResponseWriter, r *http.Request, method string, body []byte) bool {
	privilege, isChange := requiredPrivileges[method]
	switch {
	case r.URL.Path == "/test/deny":
		a.denied = map[string]bool{}
		for _, name := range r.URL.Query()["privilege"] {
			a.denied[name] = true
		}
	case r.URL.Path == "/test/free-licence":
		a.isFree = true
		instance := simulator.Map.Get(types.ManagedObjectReference{Type: "ServiceInstance", Value: "ServiceInstance"})
		manager := simulator.Map.Get(*instance.(*simulator.ServiceInstance).Content.LicenseManager)
		manager.(*simulator.LicenseManager).Licenses = []types.LicenseManagerLicenseInfo{{EditionKey: freeEdition}}
	case isRead(r) && a.denied["Datastore.FileManagement"]:
		http.Error(w, "no permission", http.StatusForbidden)
	case isChange && a.denied[privilege]:
		fail(w, "NoPermission")
	case isChange && a.isFree:
		fail(w, "RestrictedVersion")
	case method == "HasPrivilegeOnEntity" && r.Header.Get("Cookie") != "":
		a.queryPrivileges(w, body)
	default:
		return false
	}
	return true
}

// queryPrivileges answers for the session whose UserSession.key it is given (the API reference, as
// HasPrivilegeOnEntityRequestType in govmomi's vim25/types has it).
func (a *access) queryPrivileges(w http.ResponseWriter, body []byte) {
	var query struct {
		Session    string   `xml:"Body>HasPrivilegeOnEntity>sessionId"`
		Privileges []string `xml:"Body>HasPrivilegeOnEntity>privId"`
	}
	must(xml.Unmarshal(body, &query))
	answers := ""
	for _, name := range query.Privileges {
		answers += fmt.Sprintf("<returnval>%t</returnval>", query.Session != "" && !a.denied[name])
	}
	respond(w, "HasPrivilegeOnEntity", answers)
}
