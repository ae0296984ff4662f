# The operations of the Hyper-V driver, for Windows PowerShell 5.1 and later. The only argument is
# a request in JSON. Its values are passed to cmdlets as data and are never evaluated. Objects are
# found by comparing IDs and names, because the cmdlets' name parameters expand wildcards.
param([string] $RequestJson)

$ErrorActionPreference = 'Stop'
$WarningPreference = 'SilentlyContinue'

# Fails the operation with one of NovaCron's error codes.
function Stop-Operation([string] $Code, [string] $Message) {
    $exception = New-Object Exception $Message
    $exception.Data['code'] = $Code
    throw $exception
}

function Find-VM([string] $Id) {
    $allVMs | Where-Object { [string] $_.Id -eq $Id }
}

function Get-RequiredVM([string] $Id) {
    $vm = Find-VM $Id
    if (-not $vm) { Stop-Operation not_found "Hyper-V has no VM with the ID $Id" }
    $vm
}

# Returns nothing for a physical disk, and for a file that is missing or unreachable.
function Find-VHD([string] $Path) {
    if ($Path) { try { Get-VHD -Path $Path } catch { } }
}

function ConvertTo-VMInfo($VM) {
    @{
        id          = [string] $VM.Id
        name        = [string] $VM.Name
        state       = [string] $VM.State
        cpus        = [int] $VM.ProcessorCount
        memory      = [long] $VM.MemoryStartup
        generation  = [int] $VM.Generation
        secure_boot = $VM.Generation -eq 2 -and [string] (Get-VMFirmware -VM $VM).SecureBoot -eq 'On'
        disks       = @(foreach ($drive in $VM.HardDrives) {
                @{
                    path       = [string] $drive.Path
                    size       = [long] (Find-VHD $drive.Path).Size
                    controller = [string] $drive.ControllerType
                }
            })
        nics        = @(foreach ($adapter in $VM.NetworkAdapters) {
                @{
                    switch    = [string] $adapter.SwitchName
                    mac       = [string] $adapter.MacAddress
                    addresses = @(foreach ($address in $adapter.IPAddresses) { [string] $address })
                }
            })
    }
}

function Get-Inventory {
    $system = Get-CimInstance -ClassName Win32_OperatingSystem
    $processor = @(Get-CimInstance -ClassName Win32_Processor -Property Name)[0]
    @{
        product   = "Hyper-V on $($system.Caption) $($system.Version)"
        name      = [string] $vmHost.Name
        cpus      = [int] $vmHost.LogicalProcessorCount
        cpu_model = [string] $processor.Name
        memory    = [long] $vmHost.MemoryCapacity
        vms       = @(foreach ($vm in $allVMs) {
                try { ConvertTo-VMInfo $vm }
                catch {
                    # One VM whose files are unreachable must not hide the others.
                    @{
                        id = [string] $vm.Id; name = [string] $vm.Name; state = 'Other'
                        cpus = [int] $vm.ProcessorCount; memory = [long] $vm.MemoryStartup
                        generation = [int] $vm.Generation; secure_boot = $false; disks = @(); nics = @()
                    }
                }
            })
    }
}

function Get-Usage {
    $system = Get-CimInstance -ClassName Win32_OperatingSystem
    @{
        cpus   = [int] $vmHost.LogicalProcessorCount
        memory = 1KB * ([long] $system.TotalVisibleMemorySize - [long] $system.FreePhysicalMemory)
        vms    = @(foreach ($vm in $allVMs) {
                # Only a guest with integration services reports its demand.
                $memory = if ($vm.MemoryDemand -gt 0) { $vm.MemoryDemand } else { $vm.MemoryAssigned }
                @{ id = [string] $vm.Id; cpu_percent = [int] $vm.CPUUsage; memory = [long] $memory }
            })
    }
}

function Remove-Files([string[]] $Paths) {
    foreach ($path in $Paths) {
        if (Test-Path -LiteralPath $path -PathType Leaf) { Remove-Item -LiteralPath $path -Force }
    }
}

# Hyper-V allows several switches with one name, and they may lead to different networks.
function Get-RequiredSwitch([string] $Name) {
    $found = @(Get-VMSwitch | Where-Object { $_.Name -eq $Name })
    if (-not $found) { Stop-Operation not_found "the host has no virtual switch `"$Name`"" }
    if ($found.Count -gt 1) {
        Stop-Operation conflict "the host has $($found.Count) virtual switches named `"$Name`"; rename all but one"
    }
    $found[0]
}

# An attempt whose connection was lost may still be running. Windows releases the mutex when the
# process exits.
function Lock-Creation([string] $Name) {
    $script:creationMutex = New-Object Threading.Mutex $false, "Global\NovaCron-$Name"
    try { $null = $creationMutex.WaitOne() }
    catch [Threading.AbandonedMutexException] { }
}

# The VM has a temporary name until it is complete, so an interrupted attempt is never mistaken
# for the VM. Its disk files exist only while it does, so the next attempt can remove both.
function Add-RequestedVM {
    $name = [string] $request.name
    $existing = @($allVMs | Where-Object { $_.Name -eq $name })
    if ($existing) { return [string] $existing[0].Id }

    $directory = [string] $request.directory
    if (-not $directory) { $directory = [string] $vmHost.VirtualHardDiskPath }
    elseif (-not (Test-Path -LiteralPath $directory -PathType Container)) {
        Stop-Operation not_found "the host has no directory `"$directory`""
    }
    $sizes = @($request.disks)
    $paths = @(for ($index = 0; $index -lt $sizes.Count; $index++) {
            [IO.Path]::Combine($directory, "$name-disk$index.vhdx")
        })

    $temporaryName = "$name (being created)"
    foreach ($leftover in @($allVMs | Where-Object { $_.Name -eq $temporaryName })) {
        Remove-Files $paths
        Remove-VM -VM $leftover -Force
    }
    foreach ($path in $paths) {
        if (Test-Path -LiteralPath $path) { Stop-Operation conflict "the host already has a file `"$path`"" }
    }
    $switches = @(foreach ($wanted in $request.switches) { Get-RequiredSwitch $wanted })

    $vm = New-VM -Name $temporaryName -Generation $request.generation -MemoryStartupBytes $request.memory -NoVHD
    try {
        Set-VMProcessor -VM $vm -Count $request.cpus
        Set-VMMemory -VM $vm -DynamicMemoryEnabled $false
        # A checkpoint at each start would prevent the VM's deletion. Server 2016 lacks the setting.
        if ($vm.AutomaticCheckpointsEnabled) { Set-VM -VM $vm -AutomaticCheckpointsEnabled $false }
        for ($index = 0; $index -lt $sizes.Count; $index++) {
            New-VHD -Path $paths[$index] -SizeBytes $sizes[$index] -Dynamic
            # Generation 1 boots only from IDE.
            $controller = if ($request.generation -eq 1 -and $index -eq 0) { 'IDE' } else { 'SCSI' }
            Add-VMHardDiskDrive -VM $vm -ControllerType $controller -Path $paths[$index]
        }
        # New-VM adds one disconnected adapter.
        Remove-VMNetworkAdapter -VM $vm
        foreach ($vmSwitch in $switches) {
            $adapter = Add-VMNetworkAdapter -VM $vm -Passthru
            Connect-VMNetworkAdapter -VMNetworkAdapter $adapter -VMSwitch $vmSwitch
        }
        if ($request.generation -eq 2) {
            Set-VMFirmware -VM $vm -EnableSecureBoot $(if ($request.secure_boot) { 'On' } else { 'Off' })
        }
        Set-VM -VM $vm -NewVMName $name
    }
    catch {
        Remove-Files $paths
        Remove-VM -VM $vm -Force
        throw
    }
    [string] $vm.Id
}

# Fails for a file that cannot be read, because it may need a disk that is about to be deleted.
function Get-ParentPath([string] $Path) {
    if ($Path -notmatch '\.a?vhdx?$') { return }
    try { (Get-VHD -Path $Path).ParentPath } catch {
        $isMissing = (Test-Path -LiteralPath ([IO.Path]::GetPathRoot($Path))) -and -not (Test-Path -LiteralPath $Path)
        if (-not $isMissing) { Stop-Operation conflict "cannot tell which disks `"$Path`" needs: $_" }
    }
}

# The disk files of a VM, with the parents of differencing disks.
function Get-DiskChain($VM) {
    foreach ($drive in $VM.HardDrives) {
        for ($path = $drive.Path; $path; $path = Get-ParentPath $path) { $path }
    }
}

# The disks go first, because only the VM records where they are.
function Remove-RequestedVM {
    $vm = Find-VM $request.id
    if (-not $vm) { return }
    if ([string] $vm.State -ne 'Off') { Stop-Operation conflict "VM `"$($vm.Name)`" is not stopped" }
    if (Get-VMSnapshot -VM $vm) {
        Stop-Operation conflict "VM `"$($vm.Name)`" has checkpoints; delete them in Hyper-V first"
    }
    $inUse = @(foreach ($other in $allVMs) { if ($other.Id -ne $vm.Id) { Get-DiskChain $other } })
    # A disk with persistent reservations is shared, possibly with VMs on other hosts.
    $own = $vm.HardDrives | Where-Object { $_.Path -and $inUse -notcontains $_.Path -and -not $_.SupportPersistentReservations }
    Remove-Files @($own | ForEach-Object { $_.Path })
    Remove-VM -VM $vm -Force
}

# Stop-VM waits for the guest and turns it off after five minutes. This only sends the request.
function Request-Shutdown($VM) {
    $service = Get-CimInstance -Namespace root/virtualization/v2 -ClassName Msvm_ShutdownComponent `
        -Filter "SystemName = '$([guid] $VM.Id)'"
    $result = if ($service) {
        Invoke-CimMethod -InputObject $service -MethodName InitiateShutdown `
            -Arguments @{ Force = $true; Reason = 'Requested through NovaCron' }
    }
    if (-not $result -or $result.ReturnValue -notin 0, 4096) {
        Stop-Operation conflict "the shutdown integration service of VM `"$($VM.Name)`" is not responding"
    }
}

function Set-Power($VM) {
    $state = [string] $VM.State
    switch -Exact ([string] $request.action) {
        'on' {
            if ($state -eq 'Paused') { Resume-VM -VM $VM }
            elseif ($state -notin 'Running', 'Stopping') { Start-VM -VM $VM }
        }
        'shutdown' { if ($state -notin 'Off', 'Stopping') { Request-Shutdown $VM } }
        'off' {
            if ($state -in 'Saved', 'FastSaved') { Remove-VMSavedState -VM $VM }
            elseif ($state -ne 'Off') { Stop-VM -VM $VM -TurnOff -Force }
        }
        'pause' { if ($state -notin 'Paused', 'Saved', 'FastSaved') { Suspend-VM -VM $VM } }
        'reset' { Restart-VM -VM $VM -Force }
    }
}

function Set-Size($VM) {
    $memory = [long] $request.memory
    $changesCpus = $VM.ProcessorCount -ne $request.cpus
    $changesMemory = $VM.MemoryStartup -ne $memory
    if ([string] $VM.State -ne 'Off' -and ($changesCpus -or ($changesMemory -and $VM.DynamicMemoryEnabled))) {
        Stop-Operation unsupported 'Hyper-V changes the CPUs and the dynamic memory only of a stopped VM'
    }
    if ($changesMemory -and $VM.DynamicMemoryEnabled) {
        Set-VMMemory -VM $VM -StartupBytes $memory -MinimumBytes ([Math]::Min([long] $VM.MemoryMinimum, $memory)) `
            -MaximumBytes ([Math]::Max([long] $VM.MemoryMaximum, $memory))
    }
    elseif ($changesMemory) { Set-VMMemory -VM $VM -StartupBytes $memory }
    if ($changesCpus) { Set-VMProcessor -VM $VM -Count $request.cpus }
}

# A host that cannot list its VMs is unavailable, not empty. Later errors are refusals.
$code = 'unavailable'
try {
    $request = ConvertFrom-Json $RequestJson
    if ($request.operation -eq 'create') { Lock-Creation $request.name }
    # Other modules, such as PowerCLI, have cmdlets with the same names. The last import wins.
    Import-Module Hyper-V
    $vmHost = Get-VMHost
    $allVMs = @(Get-VM)
    if ($request.operation -notin 'inventory', 'get', 'usage') { $code = 'conflict' }
    $value = $null
    switch -Exact ([string] $request.operation) {
        'inventory' { $value = Get-Inventory }
        'get' { foreach ($vm in @(Find-VM $request.id)) { $value = ConvertTo-VMInfo $vm } }
        'usage' { $value = Get-Usage }
        'create' { $value = [string] @(Add-RequestedVM)[-1] }
        'delete' { $null = Remove-RequestedVM }
        'power' { $null = Set-Power (Get-RequiredVM $request.id) }
        'resize' { $null = Set-Size (Get-RequiredVM $request.id) }
    }
    $outcome = @{ value = $value }
}
catch {
    if ($_.Exception.Data['code']) { $code = [string] $_.Exception.Data['code'] }
    $outcome = @{ error = @{ code = $code; message = [string] $_.Exception.Message } }
}
$json = ConvertTo-Json -InputObject $outcome -Depth 8 -Compress
# The host's own output would be wrapped at the width of the console.
[Console]::Out.WriteLine('novacron-result:' + [Convert]::ToBase64String([Text.Encoding]::UTF8.GetBytes($json)))
