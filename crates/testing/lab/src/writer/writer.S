# A boot sector that appends records to its boot disk, up to 18 a second, one in every eighth sector.
# A record holds a marker and its own sector number. After each write has completed, the sector
# number goes to the serial port as a line of eight hex digits. A new boot first checks all records,
# prints "B", and continues after the last intact one.
#
#   as --32 -o writer.o writer.S
#   ld -m elf_i386 -Ttext 0x7c00 --oformat binary -o writer.bin writer.o

        .set    MARK, 0x64726372
        .set    record, 0x7e00

        .code16
        .globl _start
_start:
        cli
        xorw    %ax, %ax
        movw    %ax, %ds
        movw    %ax, %es
        movw    %ax, %ss
        movw    $0x7c00, %sp
        sti
        movb    %dl, drive
# Each request reads eight records, which keeps a boot short on slow storage.
find_end:
        movb    $0x42, %ah
        movw    $64, %cx
        call    transfer
        movw    $record, %di
check:
        cmpl    $MARK, (%di)
        jne     booted
        movl    sector, %eax
        cmpl    %eax, 4(%di)
        jne     booted
        addl    $8, sector
        addw    $4096, %di
        cmpw    $record + 8 * 4096, %di
        jne     check
        jmp     find_end
booted:
        movb    $'\n', %al
        call    print
        movb    $'B', %al
        call    print
        movb    $'\n', %al
        call    print
write:
        movl    $MARK, record
        movl    sector, %eax
        movl    %eax, record + 4
        movb    $0x43, %ah
        movw    $1, %cx
        call    transfer
        movl    sector, %ebx
        movw    $8, %cx
digit:
        roll    $4, %ebx
        movb    %bl, %al
        andb    $15, %al
        addb    $'0', %al
        cmpb    $'9', %al
        jbe     decimal
        addb    $'a' - '9' - 1, %al
decimal:
        call    print
        loop    digit
        movb    $'\n', %al
        call    print
        addl    $8, sector
        # The BIOS timer tick count is at 0x46c.
        movw    0x46c, %bx
wait:
        hlt
        movw    0x46c, %ax
        subw    %bx, %ax
        cmpw    ticks, %ax
        jb      wait
        jmp     write

# Writes %al to the first serial port.
print:
        movw    $0x3f8, %dx
        outb    %al, %dx
        ret

# Reads or writes %cx sectors, as selected by %ah, and retries until it succeeds.
transfer:
        xorb    %al, %al
        pushw   %ax
        movw    %cx, sectors
        movb    drive, %dl
        movw    $packet, %si
        int     $0x13
        popw    %ax
        jc      transfer
        ret

drive:  .byte   0

# The packet of INT 13h, functions 42h and 43h (Phoenix, Enhanced Disk Drive Specification).
packet: .byte   16, 0
sectors:
        .word   1
        .word   record, 0
sector: .long   8, 0

# The timer ticks of 55 ms between two writes. A test may change it.
        .org    508
ticks:  .word   1
        .word   0xaa55
