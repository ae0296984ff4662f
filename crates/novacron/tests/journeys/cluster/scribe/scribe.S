# A guest of one boot sector that keeps a journal on the disk from which it was booted. Eighteen times a second
# at most it looks where the journal ends, whoever wrote there, and adds an entry of its own: a sector with a
# mark, the number of this boot, and how many entries that has written before.
#
#   as --32 -o scribe.o scribe.S
#   ld -m elf_i386 -Ttext 0x7c00 --oformat binary -o scribe.bin scribe.o

        .set    MARK, 0x6c6e726a
        .set    entry, 0x7e00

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
        # No two boots take the same number of cycles to come here.
        rdtsc
        movl    %eax, boot
look:
        movb    $0x42, %ah
        call    transfer
        cmpl    $MARK, entry
        jne     write
        incl    sector
        jmp     look
write:
        movl    $MARK, entry
        movl    boot, %eax
        movl    %eax, entry + 4
        movl    count, %eax
        movl    %eax, entry + 8
        movb    $0x43, %ah
        call    transfer
        incl    count
        # The BIOS counts its timer at 0x46c.
        movw    0x46c, %ax
wait:
        hlt
        cmpw    0x46c, %ax
        je      wait
        jmp     look

# Reads or writes one sector, as %ah says, until that has worked.
transfer:
        xorb    %al, %al
        pushw   %ax
        movw    $1, sectors
        movb    drive, %dl
        movw    $packet, %si
        int     $0x13
        popw    %ax
        jc      transfer
        ret

drive:  .byte   0
boot:   .long   0
count:  .long   0

# The packet of INT 13h, functions 42h and 43h (Phoenix, Enhanced Disk Drive Specification).
packet: .byte   16, 0
sectors:
        .word   1
        .word   entry, 0
sector: .long   1, 0

        .org    510
        .word   0xaa55
