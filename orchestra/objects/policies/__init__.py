"""The pure rules of PodDisruptionBudgets, ResourceQuotas and LimitRanges, and flow control's defaults."""
