//! The contract's cases, grouped by the capability that they need.

/// Generates a test for each base case and for each case of the listed groups. Without a list, it
/// generates those of QEMU. The expression creates a fixture.
#[macro_export]
macro_rules! hypervisor_contract {
    (@each $fixture:expr; $($property:ident)*) => {
        $(
            #[tokio::test]
            async fn $property() {
                $crate::contract::$property(&$fixture).await;
            }
        )*
    };
    (@group base $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            capability_names_match_accessors
            ensure_is_idempotent
            new_driver_adopts_running_guest
            a_guest_is_found_without_its_handle
            another_epoch_is_refused
            the_power_button_shuts_the_guest_down
            destroy_leaves_no_process
            killed_process_is_detected_and_reported
            forget_rejects_live_guest
            operations_on_absent_guest_fail
        }
    };
    (@group start_paused $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            guest_can_start_paused
        }
    };
    (@group pause $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            pause_and_resume_are_idempotent
        }
    };
    (@group reset $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            a_reset_boots_again_in_the_same_process
        }
    };
    (@group logs $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            the_serial_history_outlives_the_guest
        }
    };
    (@group console $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            serial_output_reaches_every_client
        }
    };
    (@group screen $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            vnc_sends_rfb_handshake
        }
    };
    (@group snapshots $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            snapshots_are_idempotent_by_tag
            raw_disks_hold_no_snapshots
        }
    };
    (@group growth $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            disk_resizes_online
        }
    };
    (@group freeze $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            guest_is_always_thawed_after_freeze
        }
    };
    (@group metrics $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            counters_rise_while_a_guest_runs
        }
    };
    (@group live_resize $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            a_live_guest_is_resized
        }
    };
    (@group bridges $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            missing_bridge_error_names_the_bridge
            nic_reattaches_to_recreated_bridge
            an_adopted_guest_keeps_its_nics
        }
    };
    (@group affinity $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            vcpu_threads_are_pinned
            guest_boots_with_each_numa_policy
        }
    };
    (@group hotplug $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            disk_is_hotplugged
            rejected_hotplug_leaves_guest_unchanged
            cdrom_medium_changes_online
            port_forwards_change_online
        }
    };
    (@group migration $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            guest_starts_only_with_supported_cpu_model
            migrated_guest_resumes_on_target
            guest_migrates_again_after_rollback
            storage_migration_copies_disk
        }
    };
    (@group post_copy $fixture:expr) => {
        $crate::hypervisor_contract! {
            @each $fixture;
            post_copy_recovers_from_broken_stream
            source_never_resumes_after_post_copy
        }
    };
    ($fixture:expr; $($group:ident)*) => {
        $crate::hypervisor_contract! { @group base $fixture }
        $($crate::hypervisor_contract! { @group $group $fixture })*
    };
    ($fixture:expr) => {
        $crate::hypervisor_contract! {
            $fixture;
            start_paused pause reset logs console screen snapshots growth freeze metrics bridges
            affinity hotplug migration post_copy
        }
    };
}
