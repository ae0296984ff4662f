"""Ages the current directory with seeded operations. Usage: age.py SEED"""

import os
import random
import sys

BLOCK = 4096
rng = random.Random(int(sys.argv[1]))
directories = ["."]
files = []


def new_path():
    name = f"{rng.getrandbits(40):x}" + "n" * rng.choice([0, 20, 100])
    return os.path.join(rng.choice(directories), name)


def write(path, offset, length):
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT)
    os.pwrite(descriptor, rng.randbytes(length), offset)
    os.close(descriptor)


for _ in range(3000):
    choice = rng.randrange(100) if files else 0
    if choice < 35:
        files.append(new_path())
        write(files[-1], 0, rng.choice([0, 100, 700, 5000]))
    elif choice < 65:
        write(rng.choice(files), rng.randrange(8 * BLOCK), rng.randrange(BLOCK))
    elif choice < 72:
        os.truncate(rng.choice(files), rng.randrange(8 * BLOCK))
    elif choice < 87:
        os.remove(files.pop(rng.randrange(len(files))))
    elif choice < 99:
        files.append(new_path())
        os.link(rng.choice(files[:-1]), files[-1])
    elif len(directories) < 4:
        directories.append(new_path())
        os.mkdir(directories[-1])

# Their extents outgrow one NTFS file record, and one block of an extent tree.
for name, step in ("sparse", 2), ("fragmented", 1):
    for block in sorted(range(0, 1200, step), key=lambda n: (n % 2, -n)):
        write(name, block * BLOCK, BLOCK)
