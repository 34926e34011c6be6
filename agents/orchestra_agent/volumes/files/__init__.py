"""Operations on the files in a volume, which the pod's containers may change at the same time."""
