# A stand-in for Windows's Hyper-V module, written from Microsoft's cmdlet reference. It has only the
# parameters that the driver uses, with their documented names and types. Its state is the file
# host.json in the directory $env:HYPERV_STAND_IN. A virtual disk is a file that holds JSON.
#
# If the state has "fail" or "crash" with the name of a cmdlet, that cmdlet fails or kills PowerShell.
# With "automaticCheckpoints", the host takes a checkpoint when a VM starts, as Windows 10 does.
# Without it, the host lacks that setting, as Windows Server 2016 does.
$ErrorActionPreference = 'Stop'
$root = $env:HYPERV_STAND_IN
$stateFile = Join-Path $root host.json
$state = if (Test-Path $stateFile) { Get-Content -Raw $stateFile | ConvertFrom-Json -AsHashtable } else { @{} }
$state.vms = @($state.vms | Where-Object { $_ })

enum VMState { Other = 1; Running; Off; Stopping; Saved = 6; Paused = 9; Starting; OffCritical = 32782 }
enum OnOffState { On; Off }
enum ControllerType { IDE; SCSI }

class VirtualMachine {
    [guid] $Id; [string] $Name; [VMState] $State; [int] $Generation; [long] $ProcessorCount
    [long] $MemoryStartup; [long] $MemoryMinimum; [long] $MemoryMaximum; [bool] $DynamicMemoryEnabled
    [long] $MemoryAssigned; [long] $MemoryDemand; [int] $CPUUsage; $AutomaticCheckpointsEnabled
    [object[]] $HardDrives; [object[]] $NetworkAdapters
}
class VMSwitch { [string] $Name }
class VMNetworkAdapter { [guid] $VMId; [int] $Index }

function Enter-Cmdlet {
    $name = (Get-PSCallStack)[1].Command
    if ($state.crash -eq $name) { [Environment]::Exit(3) }
    if ($state.fail -eq $name) { throw "$name failed.`r`nAn unexpected error occurred." }
}

function Save-State {
    ConvertTo-Json $state -Depth 8 | Set-Content "$stateFile.new"
    [IO.File]::Move("$stateFile.new", $stateFile, $true)
}

function Get-Record([guid] $Id) {
    $record = $state.vms | Where-Object { $_.Id -eq $Id }
    if (-not $record) { throw "Hyper-V was unable to find a virtual machine with id `"$Id`"." }
    $record
}

function Get-RecordInState([VirtualMachine] $VM, [string[]] $Allowed) {
    $record = Get-Record $VM.Id
    if ($record.State -notin $Allowed) { throw 'The operation cannot be performed while the object is in its current state.' }
    $record
}

function Set-State([VirtualMachine] $VM, [string[]] $From, [string] $To) {
    (Get-RecordInState $VM $From).State = $To
    Save-State
}

function Assert-Forced([bool] $Force) {
    if (-not $Force) { throw 'PowerShell is in NonInteractive mode. Read and Prompt functionality is not available.' }
}

function ConvertTo-VirtualMachine($Record) {
    $running = [int] ($Record.State -eq 'Running')
    [VirtualMachine] @{
        Id = $Record.Id; Name = $Record.Name; State = $Record.State; Generation = $Record.Generation
        ProcessorCount = $Record.ProcessorCount; MemoryStartup = $Record.MemoryStartup
        MemoryMinimum = 512MB; MemoryMaximum = 1TB; DynamicMemoryEnabled = [bool] $Record.DynamicMemoryEnabled
        MemoryAssigned = $running * [long] $Record.MemoryStartup; CPUUsage = $running * 5
        AutomaticCheckpointsEnabled = $Record.AutomaticCheckpointsEnabled
        HardDrives = @(foreach ($drive in $Record.HardDrives) { [pscustomobject] $drive })
        NetworkAdapters = @(foreach ($adapter in $Record.NetworkAdapters) { [pscustomobject] $adapter })
    }
}

function Get-VMHost {
    [CmdletBinding()] param()
    Enter-Cmdlet
    [pscustomobject] @{ Name = 'HV1'; LogicalProcessorCount = 16; MemoryCapacity = 64GB; VirtualHardDiskPath = $root }
}

function Get-VM {
    [CmdletBinding()] param()
    Enter-Cmdlet
    Write-Progress -Activity 'Preparing modules for first use.'
    foreach ($record in $state.vms) { ConvertTo-VirtualMachine $record }
}

function Get-VMSwitch {
    [CmdletBinding()] param()
    foreach ($name in $state.switches) { [VMSwitch] @{ Name = $name } }
}

function New-VM {
    [CmdletBinding()] param([string] $Name, [long] $MemoryStartupBytes, [ValidateRange(1, 2)] [int16] $Generation, [switch] $NoVHD)
    Enter-Cmdlet
    $record = @{
        Id = [string] [guid]::NewGuid(); Name = $Name; State = 'Off'; Generation = $Generation; ProcessorCount = 1
        MemoryStartup = $MemoryStartupBytes; DynamicMemoryEnabled = $true; SecureBoot = 'On'; HardDrives = @()
        NetworkAdapters = @(@{ SwitchName = $null; MacAddress = '000000000000'; IPAddresses = @() })
        AutomaticCheckpointsEnabled = $state.automaticCheckpoints
    }
    $state.vms += $record
    Save-State
    ConvertTo-VirtualMachine $record
}

function Remove-VM {
    [CmdletBinding()] param([Parameter(Mandatory)] [VirtualMachine] $VM, [switch] $Force)
    Enter-Cmdlet
    Assert-Forced $Force
    $record = Get-RecordInState $VM Off, Saved
    $state.vms = @($state.vms | Where-Object { $_.Id -ne $record.Id })
    Save-State
}

function Set-VM {
    [CmdletBinding()] param([Parameter(Mandatory)] [VirtualMachine] $VM, [string] $NewVMName, [bool] $AutomaticCheckpointsEnabled)
    Enter-Cmdlet
    if ($NewVMName) { (Get-Record $VM.Id).Name = $NewVMName }
    if ($PSBoundParameters.ContainsKey('AutomaticCheckpointsEnabled')) {
        if (-not $state.automaticCheckpoints) { throw "A parameter cannot be found that matches parameter name 'AutomaticCheckpointsEnabled'." }
        (Get-Record $VM.Id).AutomaticCheckpointsEnabled = $AutomaticCheckpointsEnabled
    }
    Save-State
}

function Set-VMProcessor {
    [CmdletBinding()] param([Parameter(Mandatory)] [VirtualMachine] $VM, [long] $Count)
    (Get-RecordInState $VM Off).ProcessorCount = $Count
    Save-State
}

function Set-VMMemory {
    [CmdletBinding()]
    param([Parameter(Mandatory)] [VirtualMachine] $VM, [bool] $DynamicMemoryEnabled, [long] $StartupBytes,
        [long] $MinimumBytes, [long] $MaximumBytes)
    if ($PSBoundParameters.ContainsKey('DynamicMemoryEnabled')) {
        (Get-RecordInState $VM Off).DynamicMemoryEnabled = $DynamicMemoryEnabled
    }
    if ($StartupBytes) {
        if ($StartupBytes % 2MB) { throw 'Invalid startup memory amount. Memory value must be properly aligned.' }
        $dynamic = (Get-Record $VM.Id).DynamicMemoryEnabled
        if ($dynamic -and $StartupBytes -lt $(if ($MinimumBytes) { $MinimumBytes } else { $VM.MemoryMinimum })) {
            throw 'The minimum amount of memory must be less than or equal to the startup memory.'
        }
        (Get-RecordInState $VM $(if ($dynamic) { 'Off' } else { 'Off', 'Running' })).MemoryStartup = $StartupBytes
    }
    Save-State
}

function Get-VMFirmware {
    [CmdletBinding()] param([Parameter(Mandatory)] [VirtualMachine] $VM)
    if ($VM.Generation -ne 2) { throw 'A Generation 1 virtual machine or snapshot was provided as input.' }
    if ($VM.State -eq 'OffCritical') { throw 'Cannot connect to virtual machine configuration storage.' }
    [pscustomobject] @{ SecureBoot = [OnOffState] (Get-Record $VM.Id).SecureBoot }
}

function Set-VMFirmware {
    [CmdletBinding()] param([Parameter(Mandatory)] [VirtualMachine] $VM, [OnOffState] $EnableSecureBoot)
    $null = Get-VMFirmware -VM $VM
    (Get-RecordInState $VM Off).SecureBoot = [string] $EnableSecureBoot
    Save-State
}

function New-VHD {
    [CmdletBinding()] param([Parameter(Mandatory)] [string] $Path, [Parameter(Mandatory)] [uint64] $SizeBytes, [switch] $Dynamic)
    Enter-Cmdlet
    if (Test-Path -LiteralPath $Path) { throw "Failed to create the virtual hard disk '$Path': The file exists." }
    ConvertTo-Json @{ Size = $SizeBytes } | Set-Content -LiteralPath $Path
    Get-VHD -Path $Path
}

function Get-VHD {
    [CmdletBinding()] param([Parameter(Mandatory)] [string] $Path)
    Get-Content -Raw -LiteralPath $Path | ConvertFrom-Json
}

function Add-VMHardDiskDrive {
    [CmdletBinding()] param([Parameter(Mandatory)] [VirtualMachine] $VM, [ControllerType] $ControllerType, [string] $Path)
    if ($VM.Generation -eq 2 -and $ControllerType -eq 'IDE') { throw 'A Generation 2 virtual machine has no IDE controller.' }
    $null = Get-VHD -Path $Path
    (Get-Record $VM.Id).HardDrives += @{ Path = $Path; ControllerType = [string] $ControllerType }
    Save-State
}

function Add-VMNetworkAdapter {
    [CmdletBinding()] param([Parameter(Mandatory)] [VirtualMachine] $VM, [switch] $Passthru)
    Enter-Cmdlet
    $record = Get-Record $VM.Id
    $index = $record.NetworkAdapters.Count
    $record.NetworkAdapters += @{ SwitchName = $null; MacAddress = "00155D0A0B0$index"; IPAddresses = @() }
    Save-State
    if ($Passthru) { [VMNetworkAdapter] @{ VMId = $VM.Id; Index = $index } }
}

function Connect-VMNetworkAdapter {
    [CmdletBinding()] param([Parameter(Mandatory)] [VMNetworkAdapter] $VMNetworkAdapter, [Parameter(Mandatory)] [VMSwitch] $VMSwitch)
    (Get-Record $VMNetworkAdapter.VMId).NetworkAdapters[$VMNetworkAdapter.Index].SwitchName = $VMSwitch.Name
    Save-State
}

function Remove-VMNetworkAdapter {
    [CmdletBinding()] param([Parameter(Mandatory)] [VirtualMachine] $VM)
    (Get-Record $VM.Id).NetworkAdapters = @()
    Save-State
}

function Get-VMSnapshot {
    [CmdletBinding()] param([Parameter(Mandatory)] [VirtualMachine] $VM)
    foreach ($name in (Get-Record $VM.Id).Checkpoints) { [pscustomobject] @{ Name = $name } }
}

function Start-VM {
    [CmdletBinding()] param([Parameter(Mandatory)] [VirtualMachine] $VM)
    Enter-Cmdlet
    if ($VM.AutomaticCheckpointsEnabled) { (Get-Record $VM.Id).Checkpoints = @('Automatic Checkpoint') }
    Set-State $VM Off, Saved Running
}

function Stop-VM {
    [CmdletBinding()] param([Parameter(Mandatory)] [VirtualMachine] $VM, [switch] $TurnOff, [switch] $Force)
    Set-State $VM Running, Paused, Stopping Off
}

function Suspend-VM {
    [CmdletBinding()] param([Parameter(Mandatory)] [VirtualMachine] $VM)
    Set-State $VM Running Paused
}

function Resume-VM {
    [CmdletBinding()] param([Parameter(Mandatory)] [VirtualMachine] $VM)
    Set-State $VM Paused Running
}

function Restart-VM {
    [CmdletBinding()] param([Parameter(Mandatory)] [VirtualMachine] $VM, [switch] $Force)
    Assert-Forced $Force
    (Get-RecordInState $VM Running).Resets += 1
    Save-State
}

function Remove-VMSavedState {
    [CmdletBinding()] param([Parameter(Mandatory)] [VirtualMachine] $VM)
    Set-State $VM Saved Off
}

# PowerShell for Linux also lacks the CIM cmdlets.
function Get-CimInstance {
    [CmdletBinding()] param([Parameter(Mandatory)] [string] $ClassName, [string] $Namespace, [string] $Filter, [string[]] $Property)
    switch ("${Namespace}:$ClassName") {
        ':Win32_OperatingSystem' {
            [pscustomobject] @{
                Caption = 'Microsoft Windows Server 2022 Standard'; Version = '10.0.20348'
                TotalVisibleMemorySize = [uint64] 64MB; FreePhysicalMemory = [uint64] 48MB
            }
        }
        ':Win32_Processor' { 1..2 | ForEach-Object { [pscustomobject] @{ Name = 'Stand-in CPU' } } }
        'root/virtualization/v2:Msvm_ShutdownComponent' {
            $state.vms | Where-Object { $Filter -eq "SystemName = '$($_.Id)'" -and $_.State -eq 'Running' }
        }
        default { throw 'Invalid class' }
    }
}

function Invoke-CimMethod {
    [CmdletBinding()] param([Parameter(Mandatory)] $InputObject, [ValidateSet('InitiateShutdown')] [string] $MethodName, [hashtable] $Arguments)
    if ($InputObject.NoIntegrationServices) { return [pscustomobject] @{ ReturnValue = [uint32] 32768 } }
    $InputObject.State = 'Off'
    Save-State
    [pscustomobject] @{ ReturnValue = [uint32] 0 }
}

Export-ModuleMember -Function *-VM*, *-VHD, *-Cim*
