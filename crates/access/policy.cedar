// Who may do what. A role is granted on the whole system, on an organization or on a project: `context.reach`
// tells which. Kinds and verbs stand in crates/model/src/permission.rs. What no line permits is forbidden.

// Whoever administers a place may do everything in it.
permit (principal == Role::"admin", action, resource);

// Operators keep it running. Who else is let in, machines included, is not theirs, nor are secrets and their key.
permit (principal == Role::"operator", action, resource)
when { resource in Area::"work" || resource in Area::"machines" }
unless { resource == Kind::"join-token" || action in [Action::"backup", Action::"rotate-key"] };
permit (principal == Role::"operator", action == Action::"update", resource == Kind::"project");

// Members work with what lies in projects.
permit (principal == Role::"member", action, resource in Area::"work");

// Whoever has a role somewhere sees what is there, and who else is.
permit (principal, action == Action::"read", resource);

// Machines serve all tenants, so a role in one place does not reach them. Neither does it reach beyond the
// place: to another node, to a bridge of the hosts, to whatever a node can fetch.
forbid (principal, action, resource in Area::"machines")
unless { context.reach == "system" };
forbid (principal, action in [Action::"migrate", Action::"bridge", Action::"fetch"], resource)
unless { context.reach == "system" };

// What a role permits, what others have made to get in with, and whose word counts, is the whole system's business.
forbid (principal, action, resource)
when { resource == Kind::"token" || resource == Kind::"provider" }
unless { context.reach == "system" };
forbid (principal, action, resource == Kind::"role")
unless { context.reach == "system" || action == Action::"read" };

// Organizations come and go with the system's consent, projects and users with their organization's.
forbid (principal, action in [Action::"create", Action::"delete"], resource == Kind::"organization")
unless { context.reach == "system" };
forbid (principal, action in [Action::"create", Action::"delete"], resource == Kind::"project")
when { context.reach == "project" };
forbid (principal, action, resource)
when { context.reach == "project" }
unless { action == Action::"read" || resource in Area::"work" || resource == Kind::"project" || resource == Kind::"grant" };
