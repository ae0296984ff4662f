//! Readers for the VM definitions of other hypervisors.
