"""Compare our tables with the scripts of Chefer et al. and of TiS, starting from the JPEGs."""
